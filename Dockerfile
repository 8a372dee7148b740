# One static executable in an empty image, run by a user without rights: see docs/operate/install.md.
FROM rust:1.95-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates musl-tools python3
WORKDIR /tenure
COPY . .
ARG TENURE_COMMIT
RUN OUT=/out packaging/image-tree.sh

FROM scratch AS tree
COPY --from=build /out/image-tree/ /

# packaging/image.sh builds this stage alone.
FROM scratch AS production
COPY --from=tree --chown=0:0 /files/ /
# Builders differ in the owner that they give to the target of a copy, so /data is copied as content.
COPY --from=tree --chown=65532:65532 /volumes/ /
USER 65532:65532
ENV PATH=/bin TENURE_DATA=/data
VOLUME /data
EXPOSE 7420
# A port in place of a command starts DoubleDutch's server: see docs/reference/doubledutch.md.
ENTRYPOINT ["/tenure"]
CMD ["serve"]
# Alive, not ready: a server that reads a long log, drains or waits for its database must not be replaced.
HEALTHCHECK --interval=10s --timeout=5s --start-period=10s --retries=3 CMD ["/tenure", "health", "--alive"]
