package main

import (
	"github.com/spf13/pflag"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

// daemonFlags adds a flag for each setting of the daemon. Package config has the defaults.
func daemonFlags(flags *pflag.FlagSet) {
	termui.AddFlagGroup(flags, "Overlay", overlayFlags)
	termui.AddFlagGroup(flags, "Network", networkFlags)
	termui.AddFlagGroup(flags, "Access", accessFlags)
	termui.AddFlagGroup(flags, "Service", serviceFlags)
	termui.AddFlagGroup(flags, "Mirror", mirrorFlags)
	termui.AddFlagGroup(flags, "HTTP and IPFS", httpFlags)
	termui.AddFlagGroup(flags, "Limit", limitFlags)
	termui.AddFlagGroup(flags, "Process", processFlags)
}

func overlayFlags(flags *pflag.FlagSet) {
	flags.String("network", "", "name of the overlay (default: default)")
	flags.Bool("private", false, "create a private overlay with a new secret; add other nodes with tapestry invite")
	flags.String("join", "", "token from tapestry invite; TAPESTRY_JOIN and --join-file keep it out of process lists")
	flags.String("join-file", "", "file with a token from tapestry invite")
	flags.StringArray("seed", nil, "bootstrap peer: HOST, HOST:PORT, a multiaddr, a /dnsaddr, or the http://HOST:PORT of a daemon that runs with --http; repeatable")
	flags.String("seed-file", "", "file with one bootstrap peer per line; reread whenever the daemon has to rejoin")
	flags.Duration("join-timeout", 0, "exit if the daemon has not joined within this time (default: retry forever)")
	flags.String("zone", "", "location of this node, for example eu/frankfurt/rack7")
	flags.StringArray("attribute", nil, "NAME=VALUE attribute to advertise, shown by tapestry nodes; host=NAME overrides the host name; repeatable")
}

func networkFlags(flags *pflag.FlagSet) {
	flags.StringArray("listen", nil, "PORT or :PORT (all interfaces), IP:PORT or multiaddr to listen on; repeatable (default: port 4160 on all interfaces, QUIC and TCP; TCP only with --swarm-key-file)")
	flags.StringArray("announce", nil, "address to advertise to other nodes, as HOST:PORT or a multiaddr, for example behind port forwarding; repeatable (default: the host's addresses)")
	flags.String("mode", "", "member (routes for other nodes; also called server), client (for unreachable or short-lived daemons) or auto (client while unreachable) (default: auto)")
	flags.Bool("port-mapping", true, "if public members cannot dial this node, ask the local router to forward its ports (UPnP, NAT-PMP)")
	flags.Int64("relay-max-bytes", 0, "maximum size of one connection relayed to a node behind a NAT, such as 1GiB; 0 means unlimited (default: 128MiB, or unlimited in a private overlay)")
	flags.Duration("relay-max-time", 0, "maximum duration of one relayed connection; 0 means unlimited (default: 30m, or unlimited in a private overlay)")
}

func accessFlags(flags *pflag.FlagSet) {
	flags.String("secret-file", "", "file with the secret of a private overlay, or two secrets during a rotation (default: the secret in the state directory, if any)")
	flags.Bool("secret-optional", false, "prove the secret, but accept all nodes; the first step in making a running overlay private")
	flags.String("allow-file", "", "file with the peer IDs or node IDs of all nodes of a private overlay, one per line (default: any node may join)")
	flags.StringArray("operator", nil, "ID of a trusted operator; the daemon accepts only nodes with a certificate from one (see tapestry admit); repeatable (default: no certificates required)")
	flags.String("certificate-file", "", "file with this node's certificate, required by daemons that run with --operator")
	flags.String("revoked-file", "", "file of revoked certificates, one serial number, peer ID or node ID per line")
	flags.String("swarm-key-file", "", "file with the pre-shared key of a private network, in IPFS format; TCP only")
}

func serviceFlags(flags *pflag.FlagSet) {
	flags.StringArray("expose", nil, "\"NAME=[HOST:]PORT [KEY=VALUE]...\": a TCP server to publish; the keys are the flags of tapestry expose; repeatable")
	flags.StringArray("connect", nil, "\"NAME=[HOST:]PORT [KEY=VALUE]...\": a local port for a service; the keys are the flags of tapestry connect; repeatable")
	flags.String("proxy", "", "port on loopback, or host:port, for a SOCKS5 and HTTP proxy that reaches services by name, and nothing else")
	flags.StringArray("proxy-names", nil, "\"NAME [KEY=VALUE]...\": a service that the proxy may reach, with options as for connect; repeatable (default: all)")
}

func mirrorFlags(flags *pflag.FlagSet) {
	flags.String("mirror", "", "port on loopback, or host:port, at which to serve container images and models to local clients, from the cache, nearby nodes or the origin")
	flags.Int64("mirror-max-bytes", 0, "maximum size of the mirror's cache (default: 20GiB)")
	flags.String("mirror-min-free", "", "disk space that the mirror leaves free, such as 15% or 5GiB; auto is the smaller of 20% and 10GiB (default: auto)")
	flags.StringArray("mirror-origin", nil, "server that the mirror may contact, such as docker.io or *.debian.org; repeatable (default: all registries and the hub)")
	flags.StringArray("mirror-share", nil, "additional directory of files named by their SHA-256 for the mirror to serve, such as containerd's blobs/sha256; repeatable")
	flags.String("mirror-hub", "", "URL of the model hub (default: https://huggingface.co)")
	flags.StringArray("mirror-hosts", nil, "additional host name by which clients reach the mirror; repeatable (default: only IP addresses and local names)")
	flags.StringArray("mirror-private-origin", nil, "package server that needs the clients' passwords, but does not ask for them with the status 401; repeatable")
	flags.StringArray("mirror-outage-trust", nil, "registry during whose outages any password can read its cached private images; needs a private overlay; repeatable")
	flags.Bool("mirror-offline", false, "never contact a registry or hub; serve only what the overlay has")
	flags.Duration("mirror-remember", 0, "how long tags and access to private content stay valid while their origin is down (default: 24h)")
	flags.String("mirror-credentials", "", "Docker config.json with the mirror's own credentials; every client of the mirror can then read what they can")
}

func httpFlags(flags *pflag.FlagSet) {
	flags.String("http", "", "port on loopback, or host:port, for the HTTP API: Delegated Routing V1 and objects")
	flags.String("http-token-file", "", "file with the bearer token that HTTP clients need to publish (default: publishing over HTTP is disabled)")
	flags.Int("http-guests", 0, "maximum objects published for delegated providers such as Kubo, which sign their requests but are not nodes (default: 0)")
	flags.Float64("http-rate", 0, "maximum requests per second per HTTP client; 0 means unlimited (default: 100, and unlimited on loopback)")
	flags.StringArray("http-origin", nil, "APP=URL: redirect requests for the paths of an application to this base URL if no store has them; repeatable")
	flags.Int("http-connections", 0, "maximum HTTP connections (default: 1024)")
	flags.Int("http-client-connections", 0, "maximum connections per HTTP client; use 0 (unlimited) behind a proxy (default: 256)")
	flags.Int("http-requests", 0, "maximum concurrent HTTP requests (default: 512)")
	flags.String("ipfs", "", "IPFS node (Kubo) whose content to publish: the URL or multiaddr of its RPC API, such as http://127.0.0.1:5001, or the path of its repository")
	flags.String("ipfs-publish", "", "IPFS content to publish: all, pinned or roots, as in Kubo's Provide.Strategy (default: all)")
	flags.String("ipfs-auth-file", "", "file with the secret for the IPFS node's RPC API, as in Kubo's API.Authorizations")
}

func limitFlags(flags *pflag.FlagSet) {
	flags.Int("max-upload-rate", 0, "maximum bytes per second for sending files to other nodes, such as 10MB; shared by published files and the mirror (default: unlimited)")
	flags.Int("max-download-rate", 0, "maximum bytes per second for receiving files from other nodes and origins; shared by get and the mirror (default: unlimited)")
	flags.Int("max-links", 0, "maximum links to other members (default: 160)")
	flags.Int("max-pointer-memory", 0, "maximum memory for the pointers (object location records) stored for other nodes, such as 2GiB (default: a quarter of the machine's or container's memory)")
	flags.Int("max-published", 0, "maximum objects that this node publishes (default: one per KiB of the machine's or container's memory, and at least 1000000)")
	flags.Int("max-pointers", 0, "maximum pointers stored for other nodes (default: limited by memory)")
	flags.Int("max-server-pointers", 0, "maximum pointers stored for any one node (default: limited by memory)")
	flags.Int("max-pointer-bytes", 0, "maximum total size of the pointers stored for other nodes (default: limited by memory)")
}

func processFlags(flags *pflag.FlagSet) {
	flags.String("health", "", "port on loopback, or host:port, for /livez, /readyz and /metrics")
	flags.String("admin", "", "port or host:port on loopback for metrics, health checks and profiles")
	flags.Duration("leave-delay", 0, "time to keep serving HTTP after SIGTERM while /readyz returns 503 (default: 5s; 0 if --http is unset or on loopback)")
	flags.Duration("leave-timeout", 0, "timeout for leaving the overlay gracefully (default: 10s)")
	flags.String("log-level", "", "debug, info, warn or error (default: info)")
}
