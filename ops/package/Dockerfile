# build.sh prepares the context: files/ has the program and the CA certificates, writable/ the empty /data and /tmp.
FROM scratch
ARG VERSION
LABEL org.opencontainers.image.title="Abide" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.licenses="MIT OR Apache-2.0"
COPY files/ /
COPY --chown=65532:65532 writable/ /
USER 65532:65532
# The admin port needs no token by default, so it stays on loopback until the operator opens it.
ENV PATH=/usr/bin \
    ABIDE_DATA=/data \
    ABIDE_INGRESS__ADDR=0.0.0.0:8080 \
    ABIDE_INGRESS__SHUTDOWN_DELAY=2s \
    ABIDE_DEPLOYMENTS__PRIVATE=true
VOLUME /data
EXPOSE 8080
ENTRYPOINT ["/usr/bin/abide"]
CMD ["serve"]
