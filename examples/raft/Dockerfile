# The image has no C library, so build the program with `CGO_ENABLED=0 go build`.
FROM scratch
COPY minikv /
WORKDIR /data
ENTRYPOINT ["/minikv"]
