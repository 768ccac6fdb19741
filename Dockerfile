# All programs of Holdfast in one image. `./dev release` puts them into release/ first.
ARG BASE=debian:12-slim
FROM ${BASE}
# More Debian packages, for the tests that workers run: --build-arg PACKAGES=python3-pytest
ARG PACKAGES=""
# The public authorities, for webhooks and collectors elsewhere.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates ${PACKAGES} && rm -rf /var/lib/apt/lists/*
# The builder sets this to amd64 or arm64, by its --platform.
ARG TARGETARCH
ARG FILES=release/root${TARGETARCH:+-$TARGETARCH}
COPY ${FILES}/usr/bin/ /usr/bin/
COPY ${FILES}/usr/lib/holdfast/ /usr/lib/holdfast/
COPY deploy/as-holdfast /usr/bin/as-holdfast
RUN groupadd --gid 10001 holdfast && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /data holdfast \
    && install -d -o holdfast -g holdfast -m 700 /data
# A container's default seccomp filter refuses namespaces, so a worker unpacks a project at the path that its client has.
# These folders are open to every user, because a platform such as OpenShift chooses the id.
RUN install -d -o holdfast -g holdfast -m 1777 /home /builds /workspace
WORKDIR /data
EXPOSE 8080 9090
STOPSIGNAL SIGTERM
ENTRYPOINT ["as-holdfast"]
CMD ["coordinator"]
