# An image with the program from the Debian package that Tools/package builds. The build needs only this package:
#   docker build --tag roost --file Cluster/container/Dockerfile .build/package
FROM debian:12-slim AS installed

# Create the user before the package does, to give it a fixed id. Use this id as the owner of volumes and secrets.
RUN groupadd --gid 6336 roost \
    && useradd --uid 6336 --gid roost --home-dir /var/lib/roost --no-create-home --shell /usr/sbin/nologin roost

RUN --mount=type=bind,target=/package \
    apt-get update \
    && apt-get install --yes --no-install-recommends /package/roost_*.deb ca-certificates

# Collect the files of the final image in /image. The licences and package records of the libraries are included,
# because vulnerability scanners look for these records in status.d.
RUN set -e; \
    libraries=$(ldd /usr/bin/roost | grep --only-matching '/[^ ]*'); \
    mkdir --parents /image/var/lib/dpkg/status.d; \
    cp --parents --dereference /usr/bin/roost $libraries /etc/roost/roost.yaml /etc/ssl/certs/ca-certificates.crt \
        /etc/os-release /usr/share/common-licenses/* /image; \
    for package in roost ca-certificates $(printf '*%s\n' $libraries | xargs dpkg --search | cut -d : -f 1); do \
        cp --parents "/usr/share/doc/$package/copyright" /image; \
        dpkg --status "$package" >"/image/var/lib/dpkg/status.d/$package"; \
    done; \
    getent passwd roost >/image/etc/passwd; \
    getent group roost >/image/etc/group; \
    echo 'hosts: files dns' >/image/etc/nsswitch.conf; \
    install --directory --mode 1777 /image/tmp; \
    install --directory --mode 700 --owner roost --group roost /image/var/lib/roost

FROM scratch
COPY --from=installed /image /
ENV PATH=/usr/bin ROOST_CONFIG=/etc/roost/roost.yaml ROOST_LISTEN=0.0.0.0:6336
USER 6336:6336
WORKDIR /var/lib/roost
VOLUME /var/lib/roost
# HTTP and WebSocket, MQTT, MQTT with TLS (if the node has `tls-listen`), gossip, and the bus.
EXPOSE 6336/tcp 1883/tcp 8883/tcp 7336/udp 8336/tcp
ENTRYPOINT ["/usr/bin/roost"]
CMD ["serve"]
