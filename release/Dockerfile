# The images of `release/build images`, for any architecture. The build context has the files from `release/build contents`.
# The Dockerfile at the root of the repository makes the same images from the sources.
FROM scratch AS base
ARG VERSION COMMIT
LABEL org.opencontainers.image.title=FerroLB \
      org.opencontainers.image.version=$VERSION \
      org.opencontainers.image.revision=$COMMIT

FROM base AS controller
ARG TARGETARCH
LABEL org.opencontainers.image.licenses="Apache-2.0 AND LGPL-2.1-or-later"
COPY $TARGETARCH/controller /
USER 65534:65534
ENTRYPOINT ["/controller"]

FROM base AS speaker
ARG TARGETARCH
LABEL org.opencontainers.image.licenses="Apache-2.0 AND LGPL-2.1-or-later AND GPL-2.0-only"
COPY $TARGETARCH/speaker /
ENTRYPOINT ["/speaker"]
