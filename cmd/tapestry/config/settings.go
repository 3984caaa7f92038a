package config

import (
	"time"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/setting"
	"github.com/tapestry-dolr/tapestry/internal/service/stores"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// table has a row for each setting. Package setting describes the tags from which it is read.
var table = setting.Of[Config]()

// Config holds all settings of the command. The help of each is in its tag, and in
// docs/settings.md.
type Config struct {
	// File is the path of the config file, which need not exist.
	File string `koanf:"-"`
	// State is the directory that holds the daemon's key, datastore, lock and control socket.
	State string `koanf:"state" is:"path"`
	// Socket is the path of the control socket. If empty, it is control.sock in State.
	Socket  string `koanf:"socket" is:"path access"`
	Network string `koanf:"network" group:"Overlay" default:"default" help:"name of the overlay (default: default)"`
	// FormerNetwork is the value that earlier versions, which parsed YAML numbers and booleans, read
	// for Network from the same config file. It is empty if the value is the same.
	FormerNetwork string `koanf:"-"`
	// UnknownVariables names the ignored TAPESTRY_* variables, which resemble no setting.
	UnknownVariables []string `koanf:"-"`
	// Load expands the short forms.
	Listen          []string `koanf:"listen" group:"Network" is:"access" help:"PORT or :PORT (all interfaces), IP:PORT or multiaddr to listen on; repeatable (default: port 4160 on all interfaces, QUIC and TCP; TCP only with --swarm-key-file)"`
	Announce        []string `koanf:"announce" group:"Network" help:"address to advertise to other nodes, as HOST:PORT or a multiaddr, for example behind port forwarding; repeatable (default: the host's addresses)"`
	Seed            []string `koanf:"seed" group:"Overlay" is:"reloads" help:"bootstrap peer: HOST, HOST:PORT, a multiaddr, a /dnsaddr, or the http://HOST:PORT of a daemon that runs with --http; repeatable"`
	SeedFile        string   `koanf:"seed_file" group:"Overlay" is:"path input reloads" help:"file with one bootstrap peer per line; reread whenever the daemon has to rejoin"`
	Private         bool     `koanf:"private" group:"Overlay" is:"access" words:"private" help:"false lets anyone join, unless there is a secret or another restriction; true creates a secret even beside one (default: create a private overlay if there are no seeds, former neighbors or restrictions)"`
	Join            string   `koanf:"join" group:"Overlay" is:"access" words:"join token invite invitation" help:"token from tapestry invite"`
	JoinFile        string   `koanf:"join_file" group:"Overlay" is:"path input access" help:"file with a token from tapestry invite"`
	SecretFile      string   `koanf:"secret_file" group:"Access" is:"path input access" words:"secret password key" help:"file with the secret of a private overlay, or two secrets during a rotation (default: the secret in the state directory, if any)"`
	SecretOptional  bool     `koanf:"secret_optional" group:"Access" is:"access" help:"prove the secret, but accept all nodes; the first step in making a running overlay private"`
	AllowFile       string   `koanf:"allow_file" group:"Access" is:"path input access" words:"allow allowed allowlist whitelist" help:"file with the peer IDs or node IDs of all nodes of a private overlay, one per line (default: no list)"`
	Operator        []string `koanf:"operator" group:"Access" is:"access" words:"operator" help:"ID of a trusted operator; the daemon accepts only nodes with a certificate from one (see tapestry admit); repeatable (default: no certificates required)"`
	CertificateFile string   `koanf:"certificate_file" group:"Access" is:"path input" words:"cert certificate" help:"file with this node's certificate, required by daemons that run with --operator"`
	RevokedFile     string   `koanf:"revoked_file" group:"Access" is:"path input access" words:"revoked" help:"file of revoked certificates, one serial number, peer ID or node ID per line"`
	SwarmKeyFile    string   `koanf:"swarm_key_file" group:"Access" is:"path input access" words:"swarm psk" help:"file with the pre-shared key of a private network, in IPFS format; TCP only"`
	// Load converts member to server.
	Mode string `koanf:"mode" group:"Network" default:"auto" help:"member (routes for other nodes; also called server), client (for unreachable or short-lived daemons) or auto (client while unreachable) (default: auto)"`
	// Negative values select the default.
	RelayMaxBytes     byteCount     `koanf:"relay_max_bytes" group:"Network" default:"-1" is:"size" help:"maximum size of one connection relayed to a node behind a NAT, such as 1GiB; 0 means unlimited (default: 128MiB, or unlimited in a private overlay)"`
	RelayMaxTime      time.Duration `koanf:"relay_max_time" group:"Network" default:"-1s" help:"maximum duration of one relayed connection; 0 means unlimited (default: 30m, or unlimited in a private overlay)"`
	MaxUploadRate     int           `koanf:"max_upload_rate" group:"Limit" is:"size" help:"maximum bytes per second for sending files to other nodes, such as 10MB; shared by published files and the mirror (default: unlimited)"`
	MaxDownloadRate   int           `koanf:"max_download_rate" group:"Limit" is:"size" help:"maximum bytes per second for receiving files from other nodes and origins; shared by get and the mirror (default: unlimited)"`
	PortMapping       bool          `koanf:"port_mapping" group:"Network" default:"true" is:"access" help:"if public members cannot dial this node, ask the local router to forward its ports (UPnP, NAT-PMP)"`
	Zone              string        `koanf:"zone" group:"Overlay" help:"location of this node, for example eu/frankfurt/rack7"`
	Attribute         []string      `koanf:"attribute" group:"Overlay" help:"NAME=VALUE attribute to advertise, shown by tapestry nodes; host=NAME overrides the host name; repeatable"`
	MaxLinks          int           `koanf:"max_links" group:"Limit" default:"160" help:"maximum links to other members (default: 160)"`
	MaxPointerMemory  int           `koanf:"max_pointer_memory" group:"Limit" is:"size" help:"maximum memory for the pointers (object location records) stored for other nodes, such as 2GiB (default: 30 % of the machine's or container's memory)"`
	MaxPointers       int           `koanf:"max_pointers" group:"Limit" help:"maximum pointers stored for other nodes (default: limited by memory)"`
	MaxServerPointers int           `koanf:"max_server_pointers" group:"Limit" help:"maximum pointers stored for any one node (default: limited by memory)"`
	MaxPointerBytes   int           `koanf:"max_pointer_bytes" group:"Limit" is:"size" help:"maximum total size of the pointers stored for other nodes (default: limited by memory)"`
	MaxPublished      int           `koanf:"max_published" group:"Limit" help:"maximum objects that this node publishes (default: one per KiB of the machine's or container's memory, and at least 1000000)"`
	HTTP              string        `koanf:"http" group:"HTTP and IPFS" is:"access serves" help:"port on loopback, or host:port, for the HTTP API: Delegated Routing V1 and objects"`
	HTTPTokenFile     string        `koanf:"http_token_file" group:"HTTP and IPFS" is:"path input access" help:"file with the bearer token that HTTP clients need to publish (default: publishing over HTTP is disabled)"`
	HTTPGuests        int           `koanf:"http_guests" group:"HTTP and IPFS" is:"access" help:"maximum objects published for delegated providers such as Kubo, which sign their requests but are not nodes (default: 0)"`
	IPFS              string        `koanf:"ipfs" group:"HTTP and IPFS" is:"beside access serves" help:"IPFS node (Kubo) whose content to publish: the URL or multiaddr of its RPC API, such as http://127.0.0.1:5001, or the path of its repository"`
	IPFSPublish       string        `koanf:"ipfs_publish" group:"HTTP and IPFS" default:"all" is:"access" help:"IPFS content to publish: all, pinned or roots, as in Kubo's Provide.Strategy (default: all)"`
	IPFSAuthFile      string        `koanf:"ipfs_auth_file" group:"HTTP and IPFS" is:"path input" help:"file with the secret for the IPFS node's RPC API, as in Kubo's API.Authorizations"`
	// Stores holds the content stores by name. Only the config file can set it.
	Stores         map[string]stores.Spec `koanf:"stores" is:"reloads"`
	Mirror         string                 `koanf:"mirror" group:"Mirror" is:"access serves" help:"port on loopback, or host:port, at which to serve container images, models and packages (apt, pip, npm and others) to local clients, from the cache, nearby nodes or the origin"`
	MirrorMaxBytes byteCount              `koanf:"mirror_max_bytes" group:"Mirror" default:"20GiB" is:"size" help:"maximum size of the mirror's cache (default: 20GiB)"`
	// See MirrorFloor.
	MirrorMinFree       string        `koanf:"mirror_min_free" group:"Mirror" default:"auto" help:"disk space that the mirror leaves free, such as 15% or 5GiB; auto is the smaller of 20% and 10GiB (default: auto)"`
	MirrorOrigin        []string      `koanf:"mirror_origin" group:"Mirror" is:"access" words:"origin origins" help:"server that the mirror may contact, such as docker.io or *.debian.org; repeatable (default: all registries and the hub)"`
	MirrorShare         []string      `koanf:"mirror_share" group:"Mirror" is:"beside access" help:"additional directory of files named by their SHA-256 for the mirror to serve, such as containerd's blobs/sha256; repeatable"`
	MirrorHub           string        `koanf:"mirror_hub" group:"Mirror" default:"https://huggingface.co" help:"URL of the model hub (default: https://huggingface.co)"`
	MirrorHosts         []string      `koanf:"mirror_hosts" group:"Mirror" is:"access" help:"additional host name by which clients reach the mirror; repeatable (default: only IP addresses and local names)"`
	MirrorPrivateOrigin []string      `koanf:"mirror_private_origin" group:"Mirror" is:"access" help:"package server that gets every password of the clients, even if it does not ask for it or another server has accepted it; repeatable"`
	MirrorOutageTrust   []string      `koanf:"mirror_outage_trust" group:"Mirror" is:"access" help:"registry during whose outages any password can read its cached private images; needs a private overlay; repeatable"`
	MirrorOffline       bool          `koanf:"mirror_offline" group:"Mirror" is:"access" help:"never contact a registry or hub; serve only what the overlay has"`
	MirrorRemember      time.Duration `koanf:"mirror_remember" group:"Mirror" default:"24h" is:"access" help:"how long tags and access to private content stay valid while their origin is down (default: 24h)"`
	MirrorCredentials   string        `koanf:"mirror_credentials" group:"Mirror" is:"path input access" help:"Docker config.json with the mirror's own credentials; every client of the mirror can then read what they can"`
	// MirrorRegistries holds connection settings by registry host. Only the config file can set it.
	MirrorRegistries map[string]mirror.Registry `koanf:"mirror_registries" is:"access"`
	Expose           []string                   `koanf:"expose" group:"Service" is:"reloads serves" help:"\"NAME=[HOST:]PORT [KEY=VALUE]...\": a TCP server to publish; the keys are the flags of tapestry expose; repeatable"`
	Connect          []string                   `koanf:"connect" group:"Service" is:"reloads serves" help:"\"NAME=[HOST:]PORT [KEY=VALUE]...\": a local port for a service; the keys are the flags of tapestry connect; repeatable"`
	Proxy            string                     `koanf:"proxy" group:"Service" is:"reloads serves" help:"port on loopback, or host:port, for a SOCKS5 and HTTP proxy that reaches services by name, and nothing else"`
	// An empty list in the config file becomes the single element forward.EmptyList.
	ProxyNames            []string      `koanf:"proxy_names" group:"Service" is:"reloads" help:"\"NAME [KEY=VALUE]...\": a service that the proxy may reach, with options as for connect; repeatable (default: all)"`
	HTTPRate              float64       `koanf:"http_rate" group:"HTTP and IPFS" default:"100" help:"maximum requests per second per HTTP client; 0 means unlimited (default: 100, and unlimited on loopback)"`
	HTTPOrigin            []string      `koanf:"http_origin" group:"HTTP and IPFS" help:"APP=URL: redirect requests for the paths of an application to this base URL if no store has them; repeatable"`
	HTTPHosts             []string      `koanf:"http_hosts" group:"HTTP and IPFS" is:"access" help:"in a private overlay, host name of a web page that may use the HTTP API, or public name by which browsers or a local proxy reach --http or --health; repeatable (default: only local pages and names)"`
	HTTPConnections       int           `koanf:"http_connections" group:"HTTP and IPFS" default:"1024" help:"maximum HTTP connections (default: 1024)"`
	HTTPClientConnections int           `koanf:"http_client_connections" group:"HTTP and IPFS" default:"256" help:"maximum connections per HTTP client; use 0 (unlimited) behind a proxy (default: 256)"`
	HTTPRequests          int           `koanf:"http_requests" group:"HTTP and IPFS" default:"512" help:"maximum concurrent HTTP requests (default: 512)"`
	Health                string        `koanf:"health" group:"Process" is:"access" help:"port on loopback, or host:port, for /livez, /readyz and /metrics"`
	Admin                 string        `koanf:"admin" group:"Process" is:"access" help:"port or host:port on loopback for metrics, health checks and profiles"`
	JoinTimeout           time.Duration `koanf:"join_timeout" group:"Overlay" help:"exit if the daemon has not joined within this time (default: retry forever)"`
	// A negative value selects the default; see Delay.
	LeaveDelay   time.Duration `koanf:"leave_delay" group:"Process" default:"-1s" help:"time to keep serving HTTP after SIGTERM while /readyz returns 503 (default: 5s; 0 if --http is unset or on loopback)"`
	LeaveTimeout time.Duration `koanf:"leave_timeout" group:"Process" default:"10s" help:"timeout for leaving the overlay gracefully (default: 10s)"`
	LogLevel     string        `koanf:"log_level" group:"Process" default:"info" is:"reloads" help:"debug, info, warn or error (default: info)"`

	mappings serviceMappings `koanf:"-"`
	fileKeys []string        `koanf:"-"` // the settings whose values come from File
	setKeys  []string        `koanf:"-"` // those that any source sets
}
