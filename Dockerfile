# Builds FerroLB from the sources, for this machine's architecture. docs/install.md has the complete commands.
#
#   docker build --target speaker .
#   docker build --target controller .
#   docker build --target dist --output dist .    the command line tool and the manifests
ARG RUST_IMAGE=docker.io/library/rust:1.95.0-bookworm

FROM $RUST_IMAGE AS build
RUN apt-get update && apt-get install --yes --no-install-recommends busybox-static
WORKDIR /src
COPY . .
# release/build explains these, and has their defaults.
ARG PROFILE
ARG REGISTRY
ARG VERSION
RUN FERROLB_VERSION=$VERSION release/build binary contents && mv dist/contents/* /contents && rmdir dist/contents

FROM scratch AS dist
COPY --from=build /src/dist /

FROM scratch AS controller
LABEL org.opencontainers.image.title=FerroLB
LABEL org.opencontainers.image.licenses="Apache-2.0 AND LGPL-2.1-or-later"
COPY --from=build /contents/controller /
USER 65534:65534
ENTRYPOINT ["/controller"]

FROM scratch AS speaker
LABEL org.opencontainers.image.title=FerroLB
LABEL org.opencontainers.image.licenses="Apache-2.0 AND LGPL-2.1-or-later AND GPL-2.0-only"
COPY --from=build /contents/speaker /
ENTRYPOINT ["/speaker"]
