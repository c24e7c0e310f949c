# An image with the Debian package that Tools/package builds. The build needs only this package:
#   docker build --tag roost --file Cluster/container/Dockerfile .build/package
FROM debian:12-slim

# Create the user before the package does, to give it a fixed id. Use this id as the owner of volumes and secrets.
RUN groupadd --gid 6336 roost \
    && useradd --uid 6336 --gid roost --home-dir /var/lib/roost --no-create-home --shell /usr/sbin/nologin roost

RUN --mount=type=bind,target=/package \
    apt-get update \
    && apt-get install --yes --no-install-recommends /package/roost_*.deb \
    && rm -rf /var/lib/apt/lists/*

ENV ROOST_CONFIG=/etc/roost/roost.yaml ROOST_LISTEN=0.0.0.0:6336
USER 6336:6336
WORKDIR /var/lib/roost
VOLUME /var/lib/roost
EXPOSE 6336/tcp 7336/udp 8336/tcp
ENTRYPOINT ["/usr/bin/roost"]
CMD ["serve"]
