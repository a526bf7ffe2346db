# Pier's image, from source. `docker compose build` and `docker build -f deploy/Dockerfile .` use it; `make image` builds the
# same image from the local Go toolchain with no base image at all.
FROM golang:1.26 AS build
# An optional Go module proxy; empty means Go's own default.
ARG GOPROXY=
ARG VERSION=dev
WORKDIR /src
COPY go.mod go.sum ./
RUN if [ -z "$GOPROXY" ]; then unset GOPROXY; fi; go mod download
COPY . .
# A named volume takes the owner and the mode of the directory that it covers, so there is one of each, for the user below alone. COPY
# keeps the mode of what is in a directory, not that of the directory itself. One RUN, and none of what the compiler keeps: Docker's
# older builder looks through all of the image after each step.
RUN if [ -z "$GOPROXY" ]; then unset GOPROXY; fi; \
    CGO_ENABLED=0 go build -trimpath -buildvcs=false -ldflags "-s -w -X main.version=$VERSION" -o /out/pier ./cmd/pier && \
    mkdir -p -m 0700 /out/root/data /out/root/secret /out/root/backup && rm -rf "$(go env GOCACHE)"

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build --chown=65532:65532 /out/root/ /
COPY --from=build /out/pier /pier
ENV PATH=/ TMPDIR=/data PIER_DATA_DIR=/data PIER_LISTEN=0.0.0.0:5000 PIER_CLUSTER_LISTEN=0.0.0.0:7000
# The published ports decide who reaches the registry. The first user closes it.
ENV PIER_OPEN=true
USER 65532:65532
VOLUME /data
EXPOSE 5000 7000/tcp 7000/udp
HEALTHCHECK --interval=5s --timeout=5s --start-period=20s --retries=6 CMD ["/pier", "health"]
ENTRYPOINT ["/pier"]
CMD ["serve"]
