# A node in a container: one static program, no shell, no root, and no simulator.
#
#	docker build -f deploy/Dockerfile -t tapestry .
#	docker run -v tapestry:/var/lib/tapestry -p 4160:4160/udp -p 4160:4160/tcp tapestry
#
# That creates a private overlay. To join one, add -e TAPESTRY_JOIN=TOKEN.
FROM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
RUN CGO_ENABLED=0 go build -tags slim,grpcnotrace -trimpath -ldflags='-s -w' -o /tapestry ./cmd/tapestry \
 && install -d -m 700 /state

FROM gcr.io/distroless/static-debian12:nonroot
COPY --from=build /tapestry /usr/local/bin/tapestry
COPY --from=build --chown=65532:65532 /state /var/lib/tapestry
ENV TAPESTRY_STATE=/var/lib/tapestry
VOLUME /var/lib/tapestry
EXPOSE 4160/udp 4160/tcp 8190/tcp
# A node is healthy while it is a member. On SIGTERM it leaves the overlay gracefully.
HEALTHCHECK --start-period=60s CMD ["tapestry", "status", "--wait", "--timeout", "5s"]
ENTRYPOINT ["tapestry", "daemon"]
