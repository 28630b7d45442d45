# An image that runs one anchor node: `docker run -p 8001:8001 anchor`. Build it with either of
# these commands:
#
#   python3 build_zipapp.py && docker build -t anchor examples/docker
#   docker build -t anchor -f examples/docker/Dockerfile .
#
# The first uses the built file and needs the network only for the base image. The second builds the
# file inside Docker and needs nothing else on this machine. --build-arg PYTHON=3.13 selects another
# Python.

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
