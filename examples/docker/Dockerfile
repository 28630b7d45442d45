# An image that runs one anchor node. To try it on this machine, without TLS:
#
#   docker run -p 127.0.0.1:8001:8001 -e ANCHOR_INSECURE=1 anchor
#
# Build it with either of these commands:
#
#   python3 build_zipapp.py && docker build -t anchor examples/docker
#   docker build -t anchor -f examples/docker/Dockerfile .
#
# The first uses the built file and needs the network only for the base image. The second builds the
# file inside Docker, from PyPI and conda-forge. So does the first after a plain build.

# This Python only runs the build. The image has that of the standalone file.
FROM python:3.14-slim AS build
# Mirrors to use instead of PyPI and conda-forge.
ARG PIP_INDEX_URL
ARG CONDA_FORGE_URL
WORKDIR /context
COPY . .
RUN find . -name make_root.py -exec python3 {} +

FROM scratch
COPY --from=build /image /
# With _ANCHOR_IMAGE, a node without peers defaults to `--id node1 --advertise localhost`. A CMD
# would override the variables, and be lost with the first flag. compose.yaml runs three nodes.
ENV PATH=/usr/local/bin LANG=C.UTF-8 ANCHOR_HOST=0.0.0.0 ANCHOR_DIR=/data _ANCHOR_IMAGE=1
USER 65532:65532
# /tmp must be writable under a read-only root, and on disk, since a restore puts all data there.
VOLUME /data /tmp
EXPOSE 8001 7001
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["alive"]
ENTRYPOINT ["anchor"]
