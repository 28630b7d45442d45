# An image that runs one anchor node: `docker run -p 8001:8001 anchor`. Build it with either of
# these commands:
#
#   python3 build_zipapp.py && docker build -t anchor examples/docker
#   docker build -t anchor -f examples/docker/Dockerfile .
#
# Both build the standalone file inside Docker, which needs PyPI and conda-forge. After
# `python3 build_zipapp.py --standalone`, the first uses that file, and fetches only the base image.

# This Python only runs the build. The image has that of the standalone file.
ARG PYTHON=3.11
FROM python:${PYTHON}-slim AS build
# A package index to use instead of PyPI.
ARG PIP_INDEX_URL
WORKDIR /context
COPY . .
RUN find . -name make_root.py -exec python3 {} +

FROM scratch
COPY --from=build /image /
ENV PATH=/usr/local/bin LANG=C.UTF-8 ANCHOR_HOST=0.0.0.0 ANCHOR_DIR=/data
USER 65532:65532
VOLUME /data
EXPOSE 8001 7001
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["alive"]
ENTRYPOINT ["anchor"]
# A single-node cluster. compose.yaml shows the arguments for three nodes.
CMD ["--id", "node1", "--advertise", "localhost"]
