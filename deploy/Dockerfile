# This file builds Pier's image from source, for `docker compose build` and `docker build -f deploy/Dockerfile .`.
# `make image` builds the same image with the local go command, and needs no base image.
FROM golang:1.27 AS build

# This is the Makefile's RELEASE_GO. The go command downloads it if the base image has another version.
ENV GOTOOLCHAIN=go1.27.5

# If GOPROXY is empty, Go uses its default module proxy.
ARG GOPROXY=
ARG VERSION=dev
WORKDIR /src
COPY go.mod go.sum ./
RUN if [ -z "$GOPROXY" ]; then unset GOPROXY; fi; go mod download
COPY . .

# A named volume takes the owner and the mode of the directory that it covers, so the image needs private directories.
# They are created below /out/root, because COPY keeps the modes of a directory's entries, but not its own mode.
# The build cache is removed in the same step, because Docker's legacy builder reads the whole image after each step.
RUN if [ -z "$GOPROXY" ]; then unset GOPROXY; fi; \
    CGO_ENABLED=0 go build -trimpath -buildvcs=false -ldflags "-s -w -X main.version=$VERSION" -o /out/pier ./cmd/pier && \
    mkdir -p -m 0700 /out/root/data /out/root/secret /out/root/backup && rm -rf "$(go env GOCACHE)"

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build --chown=65532:65532 /out/root/ /
COPY --from=build /out/pier /pier
ENV PATH=/ TMPDIR=/data PIER_DATA_DIR=/data PIER_LISTEN=0.0.0.0:5000 PIER_CLUSTER_LISTEN=0.0.0.0:7000
# This makes `pier backup create` refuse a directory that would be lost with the container.
ENV IN_PIER_IMAGE=true
USER 65532:65532
VOLUME /data
EXPOSE 5000 7000/tcp 7000/udp
HEALTHCHECK --interval=5s --timeout=5s --start-period=20s --retries=6 CMD ["/pier", "health"]
ENTRYPOINT ["/pier"]
CMD ["serve"]
