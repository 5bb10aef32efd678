# A node in a container, which this machine reaches at the usual ports:
#
#   docker build -f scripts/deploy/Dockerfile -t idb .
#   docker run -d --name idb --network host --read-only --tmpfs /tmp -v idb:/data idb node --id n1 --data /data/n1
#   docker exec idb idb cluster init --nodes 127.0.0.1:7400
#
FROM golang:1.26-bookworm AS build
WORKDIR /src
COPY . .
# Static, as scripts/package makes it: the image needs nothing else of a system.
RUN go build -trimpath -tags netgo,osusergo \
    -ldflags "-s -w -linkmode external -extldflags -static -X github.com/impossibledb/idb/cmd/internal/node.Version=$(git describe --tags --always)" \
    -o /image/usr/local/bin/idb ./cmd/idb
# Certificates are for buckets, identity providers and collectors of traces.
RUN mkdir -p /data /image/etc/ssl/certs && cp /etc/ssl/certs/ca-certificates.crt /image/etc/ssl/certs/
# Restores, exports and idb dev write temporary files.
RUN mkdir -m 1777 /image/tmp

# make package runs only this stage, and supplies /image and /data itself.
FROM scratch
COPY --from=build /image /
COPY --from=build --chown=10001:10001 /data /data
ENV PATH=/usr/local/bin
USER 10001:10001
VOLUME /data
EXPOSE 7400 7401 7402
ENTRYPOINT ["idb"]
