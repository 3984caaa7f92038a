package config

import (
	"time"

	"github.com/tapestry-dolr/tapestry/apps/config/setting"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// table has a row for each setting. Package setting describes the tags from which it is read.
var table = setting.Of[Config]()

// Config holds all settings of the command. The help of each is in its tag, and in
// docs/reference/settings.md.
type Config struct {
	// File is the path of the config file, which need not exist.
	File string `key:"-"`
	// State is the directory that holds the daemon's key, datastore, lock and control socket.
	State string `key:"state" is:"path"`
	// Socket is the path of the control socket. If empty, it is control.sock in State.
	Socket  string `key:"socket" is:"path access"`
	Network string `key:"network" group:"Overlay" default:"default" help:"name of the overlay (default: default)"`
	// FormerNetwork is the value that earlier versions, which parsed YAML numbers and booleans, read
	// for Network from the same config file. It is empty if the value is the same.
	FormerNetwork string `key:"-"`
	// UnknownVariables names the ignored TAPESTRY_* variables, which resemble no setting.
	UnknownVariables []string `key:"-"`
	// Load expands the short forms.
	Listen          []string `key:"listen" group:"Network" is:"access" help:"PORT or :PORT (all interfaces), IP:PORT or multiaddr to listen on; repeatable (default: port 4160 on all interfaces, QUIC and TCP; TCP only with --swarm-key-file)"`
	Announce        []string `key:"announce" group:"Network" help:"address to advertise to other nodes, as HOST:PORT or a multiaddr, for example behind port forwarding; repeatable (default: the host's addresses)"`
	Seed            []string `key:"seed" group:"Overlay" is:"reloads" help:"bootstrap peer: HOST, HOST:PORT, a multiaddr, a /dnsaddr, or the http://HOST:PORT of a daemon that runs with --http; repeatable"`
	SeedFile        string   `key:"seed_file" group:"Overlay" is:"path input reloads" help:"file with one bootstrap peer per line; reread whenever the daemon has to rejoin"`
	Private         bool     `key:"private" group:"Overlay" is:"access" words:"private" help:"false lets anyone join, unless there is a secret or another restriction; true creates a secret even beside one (default: create a private overlay if there are no seeds, former neighbors or restrictions)"`
	Join            string   `key:"join" group:"Overlay" is:"access" words:"join token invite invitation" help:"token from tapestry invite"`
	JoinFile        string   `key:"join_file" group:"Overlay" is:"path input access" help:"file with a token from tapestry invite"`
	SecretFile      string   `key:"secret_file" group:"Access" is:"path input access" words:"secret password key" help:"file with the secret of a private overlay, or two secrets during a rotation (default: the secret in the state directory, if any)"`
	SecretOptional  bool     `key:"secret_optional" group:"Access" is:"access" help:"prove the secret, but accept all nodes; the first step in making a running overlay private"`
	AllowFile       string   `key:"allow_file" group:"Access" is:"path input access" words:"allow allowed allowlist whitelist" help:"file with the peer IDs or node IDs of all nodes of a private overlay, one per line (default: no list)"`
	Operator        []string `key:"operator" group:"Access" is:"access" words:"operator" help:"ID of a trusted operator; the daemon accepts only nodes with a certificate from one (see tapestry admit); repeatable (default: no certificates required)"`
	CertificateFile string   `key:"certificate_file" group:"Access" is:"path input" words:"cert certificate" help:"file with this node's certificate, required by daemons that run with --operator"`
	RevokedFile     string   `key:"revoked_file" group:"Access" is:"path input access" words:"revoked" help:"file of revoked certificates, one serial number, peer ID or node ID per line"`
	SwarmKeyFile    string   `key:"swarm_key_file" group:"Access" is:"path input access" words:"swarm psk" help:"file with the pre-shared key of a private network, in IPFS format; TCP only"`
	// Load converts member to server.
	Mode string `key:"mode" group:"Network" default:"auto" help:"member (routes for other nodes; also called server), client (for unreachable or short-lived daemons) or auto (client while unreachable) (default: auto)"`
	// Negative values select the default.
	RelayMaxBytes     int64         `key:"relay_max_bytes" group:"Network" default:"-1" is:"size" help:"maximum size of one connection relayed to a node behind a NAT, such as 1GiB; 0 means unlimited (default: 128MiB, or unlimited in a private overlay)"`
	RelayMaxTime      time.Duration `key:"relay_max_time" group:"Network" default:"-1s" help:"maximum duration of one relayed connection; 0 means unlimited (default: 30m, or unlimited in a private overlay)"`
	MaxUploadRate     int           `key:"max_upload_rate" group:"Limit" is:"size" help:"maximum bytes per second for sending files to other nodes, such as 10MB; shared by published files and the mirror (default: unlimited)"`
	MaxDownloadRate   int           `key:"max_download_rate" group:"Limit" is:"size" help:"maximum bytes per second for receiving files from other nodes and origins; shared by get and the mirror (default: unlimited)"`
	PortMapping       bool          `key:"port_mapping" group:"Network" default:"true" is:"access" help:"if public members cannot dial this node, ask the local router to forward its ports (UPnP, NAT-PMP)"`
	Zone              string        `key:"zone" group:"Overlay" help:"location of this node, for example eu/frankfurt/rack7"`
	Weight            int           `key:"weight" group:"Overlay" default:"100" is:"reloads" help:"this node's share of the calls among equally near replicas, from 0 to 10000; with 0, it gets calls only if no other replica works (default: 100)"`
	Attribute         []string      `key:"attribute" group:"Overlay" help:"NAME=VALUE attribute to advertise, shown by tapestry nodes; host=NAME overrides the host name; repeatable"`
	MaxLinks          int           `key:"max_links" group:"Limit" default:"160" help:"maximum links to other members (default: 160)"`
	MaxPointerMemory  int           `key:"max_pointer_memory" group:"Limit" is:"size" help:"maximum memory for the pointers (object location records) stored for other nodes, such as 2GiB (default: 30 % of the machine's or container's memory)"`
	MaxPointers       int           `key:"max_pointers" group:"Limit" help:"maximum pointers stored for other nodes (default: limited by memory)"`
	MaxServerPointers int           `key:"max_server_pointers" group:"Limit" help:"maximum pointers stored for any one node (default: limited by memory)"`
	MaxPointerBytes   int           `key:"max_pointer_bytes" group:"Limit" is:"size" help:"maximum total size of the pointers stored for other nodes (default: limited by memory)"`
	MaxPublished      int           `key:"max_published" group:"Limit" help:"maximum objects that this node publishes (default: one per KiB of the machine's or container's memory, and at least 1000000)"`
	HTTP              string        `key:"http" group:"HTTP and IPFS" is:"access serves" help:"port on loopback, or host:port, for the HTTP API: Delegated Routing V1 and objects"`
	HTTPTokenFile     string        `key:"http_token_file" group:"HTTP and IPFS" is:"path input access" help:"file with the bearer token that HTTP clients need to publish (default: publishing over HTTP is disabled)"`
	HTTPGuests        int           `key:"http_guests" group:"HTTP and IPFS" is:"access" help:"maximum objects published for delegated providers such as Kubo, which sign their requests but are not nodes (default: 0)"`
	IPFS              string        `key:"ipfs" group:"HTTP and IPFS" is:"beside access serves" help:"IPFS node (Kubo) whose content to publish: the URL or multiaddr of its RPC API, such as http://127.0.0.1:5001, or the path of its repository"`
	IPFSPublish       string        `key:"ipfs_publish" group:"HTTP and IPFS" default:"all" is:"access" help:"IPFS content to publish: all, pinned or roots, as in Kubo's Provide.Strategy (default: all)"`
	IPFSAuthFile      string        `key:"ipfs_auth_file" group:"HTTP and IPFS" is:"path input" help:"file with the secret for the IPFS node's RPC API, as in Kubo's API.Authorizations"`
	// Stores holds the content stores by name. Only the config file can set it.
	Stores         map[string]stores.Spec `key:"stores" is:"reloads"`
	Mirror         string                 `key:"mirror" group:"Mirror" is:"access serves" help:"port on loopback, or host:port, at which to serve container images, models and packages (apt, pip, npm and others) to local clients, from the cache, nearby nodes or the origin"`
	MirrorMaxBytes int64                  `key:"mirror_max_bytes" group:"Mirror" default:"20GiB" is:"size" help:"maximum size of the mirror's cache (default: 20GiB)"`
	// See MirrorFloor.
	MirrorMinFree     string        `key:"mirror_min_free" group:"Mirror" default:"auto" help:"disk space that the mirror leaves free, such as 15% or 5GiB; auto is the smaller of 20% and 10GiB (default: auto)"`
	MirrorOrigin      []string      `key:"mirror_origin" group:"Mirror" is:"access" words:"origin origins" help:"server that the mirror may contact, such as docker.io or *.debian.org; repeatable (default: all registries and the hub, or none if the mirror listens beyond loopback)"`
	MirrorShare       []string      `key:"mirror_share" group:"Mirror" is:"beside access" help:"additional directory of files named by their SHA-256 for the mirror to serve, such as containerd's blobs/sha256; repeatable"`
	MirrorHub         string        `key:"mirror_hub" group:"Mirror" default:"https://huggingface.co" help:"URL of the model hub (default: https://huggingface.co)"`
	MirrorHosts       []string      `key:"mirror_hosts" group:"Mirror" is:"access" help:"additional host name by which clients reach the mirror; repeatable (default: only IP addresses and local names)"`
	MirrorOutageTrust []string      `key:"mirror_outage_trust" group:"Mirror" is:"access" help:"registry during whose outages any password can read its cached private images; needs a private overlay; repeatable"`
	MirrorOffline     bool          `key:"mirror_offline" group:"Mirror" is:"access" help:"never contact a registry or hub; serve only what the overlay has"`
	MirrorRemember    time.Duration `key:"mirror_remember" group:"Mirror" default:"24h" is:"access" help:"how long tags and access to private content stay valid while their origin is down (default: 24h)"`
	MirrorCredentials string        `key:"mirror_credentials" group:"Mirror" is:"path input access" help:"Docker config.json with the mirror's own credentials; every client of the mirror can then read what they can"`
	// MirrorRegistries holds connection settings by registry host. Only the config file can set it.
	MirrorRegistries map[string]mirror.Registry `key:"mirror_registries" is:"access"`
	Expose           []string                   `key:"expose" group:"Service" is:"reloads serves" help:"\"NAME=[HOST:]PORT [KEY=VALUE]...\": a TCP server to publish; the keys are the flags of tapestry expose; repeatable"`
	Connect          []string                   `key:"connect" group:"Service" is:"reloads serves" help:"\"NAME=[HOST:]PORT [KEY=VALUE]...\": a local port for a service; the keys are the flags of tapestry connect; repeatable"`
	Proxy            string                     `key:"proxy" group:"Service" is:"reloads serves" help:"port on loopback, or host:port, for a SOCKS5 and HTTP proxy that reaches services by name, and nothing else"`
	// An empty list in the config file becomes the single element tunnel.EmptyList.
	ProxyNames            []string      `key:"proxy_names" group:"Service" is:"reloads" help:"\"NAME [KEY=VALUE]...\": a service that the proxy may reach, with options as for connect; repeatable (default: all)"`
	HTTPRate              float64       `key:"http_rate" group:"HTTP and IPFS" default:"100" help:"maximum requests per second per HTTP client; 0 means unlimited (default: 100, and unlimited on loopback)"`
	HTTPOrigin            []string      `key:"http_origin" group:"HTTP and IPFS" help:"APP=URL: redirect requests for the paths of an application to this base URL if no store has them; repeatable"`
	HTTPHosts             []string      `key:"http_hosts" group:"HTTP and IPFS" is:"access" help:"in a private overlay, host name of a web page that may use the HTTP API, or public name by which browsers or a local proxy reach --http or --health; repeatable (default: only local pages and names)"`
	HTTPConnections       int           `key:"http_connections" group:"HTTP and IPFS" default:"1024" help:"maximum HTTP connections (default: 1024)"`
	HTTPClientConnections int           `key:"http_client_connections" group:"HTTP and IPFS" default:"256" help:"maximum connections per HTTP client; use 0 (unlimited) behind a proxy (default: 256)"`
	HTTPRequests          int           `key:"http_requests" group:"HTTP and IPFS" default:"512" help:"maximum concurrent HTTP requests (default: 512)"`
	Health                string        `key:"health" group:"Process" is:"access" help:"port on loopback, or host:port, for /livez, /readyz and /metrics"`
	Admin                 string        `key:"admin" group:"Process" is:"access" help:"port or host:port on loopback for metrics, health checks and profiles"`
	JoinTimeout           time.Duration `key:"join_timeout" group:"Overlay" help:"exit if the daemon has not joined within this time (default: retry forever)"`
	// A negative value selects the default; see Delay.
	LeaveDelay   time.Duration `key:"leave_delay" group:"Process" default:"-1s" help:"time to keep serving HTTP after SIGTERM while /readyz returns 503 (default: 5s; 0 if --http is unset or on loopback)"`
	LeaveTimeout time.Duration `key:"leave_timeout" group:"Process" default:"10s" help:"timeout for leaving the overlay gracefully (default: 10s)"`
	LogLevel     string        `key:"log_level" group:"Process" default:"info" is:"reloads" help:"debug, info, warn or error (default: info)"`

	mappings serviceMappings `key:"-"`
	fileKeys []string        `key:"-"` // the settings whose values come from File
	setKeys  []string        `key:"-"` // those that any source sets
}
