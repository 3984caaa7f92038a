// Package control defines the daemon's control API: JSON over HTTP on a Unix socket in the state
// directory. Only the user who runs the daemon can open the socket.
//
// Every operation is POST /v1/VERB with a JSON request and reply, except GET /v1/objects/GUID,
// which returns a file's content. The Timeout header bounds a request, so that the daemon responds
// before the client gives up. Errors have the form {"error": {"code", "message"}}, where code is a
// Code.
package control

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// API is the set of operations that the daemon offers. An *Error reaches the client with its code;
// other errors are classified by CodeOf.
type API interface {
	Downloader
	Exchanger

	Publish(ctx context.Context, q PublishRequest) (PublishReply, error)
	Unpublish(ctx context.Context, q UnpublishRequest) (UnpublishReply, error)
	PublishObjects(ctx context.Context, q ObjectsRequest) (ObjectsReply, error)
	UnpublishObjects(ctx context.Context, q ObjectsRequest) (ObjectsReply, error)
	Drain(ctx context.Context, q DrainRequest) (ObjectsReply, error)
	Locate(ctx context.Context, q LocateRequest) (LocateReply, error)
	Route(ctx context.Context, q RouteRequest) (RouteReply, error)
	Multicast(ctx context.Context, q MulticastRequest) (MulticastReply, error)
	Nodes(ctx context.Context, q NodesRequest) (tapestry.NodeList, error)
	Explain(ctx context.Context, q ExplainRequest) (ExplainReply, error)
	Status(ctx context.Context, q StatusRequest) (StatusReply, error)
	Examine(ctx context.Context, q ExamineRequest) (ExamineReply, error)
	Reload(ctx context.Context, q ReloadRequest) (ReloadReply, error)
	Invite(ctx context.Context, q InviteRequest) (InviteReply, error)
	Pointers(ctx context.Context, q PointersRequest) (PointersReply, error)
	Share(ctx context.Context, q ShareRequest) (ShareReply, error)
	Shares(ctx context.Context, q SharesRequest) (SharesReply, error)
	// Hints returns an error if no server answers. A part that no server has is left empty.
	Hints(ctx context.Context, q HintsRequest) (Hints, error)
	// Fetch returns a file's content after it has been downloaded completely and verified. The caller
	// must close the reader.
	Fetch(ctx context.Context, g tapestry.GUID) (io.ReadCloser, Fetched, error)

	// Hosts returns host names. Other replies leave their Host fields for the caller to fill in.
	Hosts(ctx context.Context, q HostsRequest) (HostsReply, error)
	// Resolve returns the node with the given host name or shortened node ID.
	Resolve(ctx context.Context, q ResolveRequest) (tapestry.ID, error)
	Ping(ctx context.Context, q PingRequest) (PingReply, error)

	MirrorList(ctx context.Context, q MirrorSelection) ([]mirror.Entry, error)
	MirrorRemove(ctx context.Context, q MirrorSelection) (mirror.RemoveReport, error)
	MirrorVerify(ctx context.Context, q MirrorSelection) (mirror.VerifyReport, error)
	MirrorPull(ctx context.Context, q MirrorPullRequest) (mirror.PreheatReport, error)

	Roster(ctx context.Context, q RosterRequest) (tapestry.Roster, error)
	LockOverlay(ctx context.Context, q LockRequest) (struct{}, error)
	Cancel(ctx context.Context, q CancelRequest) (struct{}, error)
	Remove(ctx context.Context, q RemoveRequest) (tapestry.Roster, error)

	// The operations with an emit function run until ctx is done.
	Expose(ctx context.Context, q tunnel.ExposeSpec, emit func(tunnel.Event)) error
	// Unexpose stops an exposed service, and returns when its connections have ended.
	Unexpose(ctx context.Context, q UnexposeRequest) (struct{}, error)
	Connect(ctx context.Context, q tunnel.ConnectSpec, emit func(tunnel.Event)) error
	Services(ctx context.Context, q ServicesRequest) (ServicesReply, error)
	Watch(ctx context.Context, q LocateRequest, emit func(WatchEvent)) error

	// Pipe forwards one connection to a service, as tunnel.Forwarder.Pipe does.
	Pipe(ctx context.Context, q tunnel.ConnectSpec, open func() (net.Conn, error)) error

	// Stop begins a graceful shutdown. The daemon calls released once it has released its state
	// directory.
	Stop(released func())
	// AwaitStall returns an error once the disk of the state directory hangs, or nil when ctx is done.
	AwaitStall(ctx context.Context) error
}

// PublishRequest asks to publish files, and all regular files under directories.
type PublishRequest struct {
	Paths []string `json:"paths"` // absolute paths
	// Exclude and Include have patterns as in ShareRequest, by index in Paths.
	Exclude, Include map[int][]string
	Credentials      []string // as in ShareRequest
}

// PublishReply lists the files that were published and those that failed.
type PublishReply struct {
	Placed  []Object  `json:"placed"`
	Failed  []Failure `json:"failed"`
	Skipped []Skipped `json:"skipped,omitempty"`
	// Pending means that the daemon has not joined yet, and announces the objects when it has.
	Pending bool `json:"pending,omitempty"`
}

// Object is a published file.
type Object struct {
	GUID tapestry.GUID `json:"guid"`
	Path string        `json:"path"`
	Size int64         `json:"size"`
	// Folder is the shared directory if the file is its manifest.
	Folder string `json:"folder,omitempty"`
	// Shares is the number of shared folders that list the file.
	Shares int `json:"shares,omitempty"`
	// CID, State and Missing are set only if StatusRequest.Files is true.
	CID     string `json:"cid,omitempty"`
	State   string `json:"state,omitempty"`   // served, pending, gone, unreadable, changed or incomplete
	Missing int    `json:"missing,omitempty"` // the files of a folder that cannot be served
}

// Failure describes a file for which the request failed.
type Failure struct {
	GUID   tapestry.GUID `json:"guid,omitzero"` // zero if the file could not be read
	Path   string        `json:"path"`
	Reason string        `json:"reason"`
}

// ObjectsRequest asks to publish or withdraw objects that another application serves through this
// node.
type ObjectsRequest struct {
	App   tapestry.AppID  `json:"app"`
	GUIDs []tapestry.GUID `json:"guids"`
}

// ObjectsReply counts the objects for which the request succeeded and lists those that failed.
type ObjectsReply struct {
	Done   int                `json:"done"`
	Failed []tapestry.Failure `json:"failed"` // at most tapestry.MaxFailures
	More   int                `json:"more"`   // number of failures omitted from Failed
	// Missing is the number of objects in Done that were to be withdrawn, but were not published.
	Missing int `json:"missing,omitempty"`
	tapestry.Cost
}

// DrainRequest asks the daemon to withdraw all objects but keep routing.
type DrainRequest struct{}

// UnpublishRequest asks to withdraw objects and to stop serving individual files. A file's object
// is withdrawn unless another published file has the same content.
type UnpublishRequest struct {
	GUIDs []tapestry.GUID `json:"guids"`
	Files []Object        `json:"files,omitempty"`
}

// UnpublishReply lists the objects that were withdrawn, those that were not published, and those
// that could not be withdrawn.
type UnpublishReply struct {
	GUIDs   []tapestry.GUID `json:"guids"`
	Missing []tapestry.GUID `json:"missing"`
	Failed  []Failure       `json:"failed"`
	// Kept lists one remaining file for each object that stays published because only some of its
	// files were removed.
	Kept []Object `json:"kept,omitempty"`
}

// LocateRequest asks for the servers of an object.
type LocateRequest struct {
	GUID  tapestry.GUID  `json:"guid"`
	App   tapestry.AppID `json:"app"`
	First bool           `json:"first"` // return the first response without measuring round-trip times
	All   bool           `json:"all"`   // list every server that any root knows, ignoring Limit
	Fresh bool           `json:"fresh"` // accept responses only from the object's roots
	Limit int            `json:"limit"` // maximum number of servers; 0 selects the default
	// Zone, if not empty, sorts the servers in that zone first. With LocalOnly, other servers are
	// omitted.
	Zone      string `json:"zone"`
	LocalOnly bool   `json:"local_only"`
	// Within, if not 0, omits farther servers, and asks only nearby nodes. It is in nanoseconds.
	Within time.Duration `json:"within,omitempty"`
}

// LocateReply lists the servers, nearest first.
type LocateReply struct {
	GUID     tapestry.GUID `json:"guid"`
	Replicas []Replica     `json:"replicas"`
	// Incomplete explains why a list of all servers may lack some. It is empty otherwise.
	Incomplete string `json:"incomplete,omitempty"`
}

// Replica is one server of an object.
type Replica struct {
	ID       tapestry.ID `json:"id"`
	Peer     string      `json:"peer"`
	Addrs    []string    `json:"addrs"`
	RTTMs    float64     `json:"rtt_ms"`
	Measured bool        `json:"measured"`
	Weight   int         `json:"weight"`
	Host     string      `json:"host,omitempty"`
	URL      string      `json:"url,omitempty"` // set if the server is a content store
}

// RouteRequest asks to send a message to an object or a node.
type RouteRequest struct {
	To      tapestry.ID    `json:"to"`
	Target  Target         `json:"target"`
	App     tapestry.AppID `json:"app"`
	Message string         `json:"message"`
	Raced   bool           `json:"raced"` // for objects: send copies towards all roots concurrently
}

// Target specifies how RouteRequest.To is interpreted.
type Target string

// The values of Target.
const (
	ToObject    Target = "object"    // the nearest server of the object
	ToNode      Target = "node"      // the node with exactly this ID
	ToSurrogate Target = "surrogate" // the node responsible for this ID
)

// RouteReply identifies the node that received the message and holds its reply.
type RouteReply struct {
	Replica Replica       `json:"replica"`
	Hops    int           `json:"hops"`
	Path    []tapestry.ID `json:"path"`
	RTTMs   float64       `json:"rtt_ms"`
	Reply   string        `json:"reply"`
}

// NodesRequest asks for all nodes whose ID begins with a prefix.
type NodesRequest struct {
	Prefix tapestry.Prefix `json:"prefix"`
}

// MulticastRequest asks to send a message to every node whose ID begins with a prefix.
type MulticastRequest struct {
	Prefix  string         `json:"prefix"` // hex digits; empty for all nodes
	App     tapestry.AppID `json:"app"`
	Message string         `json:"message"`
}

// MulticastReply counts the nodes that the message reached.
type MulticastReply struct {
	Reached int `json:"reached"` // nodes that received the message
	Handled int `json:"handled"` // nodes whose application accepted the message
	Failed  int `json:"failed"`  // parts of the overlay that did not respond
}

// ExplainRequest asks for a trace of an object lookup.
type ExplainRequest struct {
	GUID tapestry.GUID  `json:"guid"`
	App  tapestry.AppID `json:"app"`
}

// ExplainReply describes a lookup hop by hop.
type ExplainReply struct {
	GUID     tapestry.GUID `json:"guid"`
	Answer   string        `json:"answer"`           // found, absent or unknown
	Reason   string        `json:"reason,omitempty"` // why the answer is unknown
	Replicas []Replica     `json:"replicas"`
	Paths    []Path        `json:"paths"`          // the path to each root that was queried
	Laid     []Path        `json:"laid"`           // the paths along which the daemon stored its pointers, if it publishes the object
	Text     string        `json:"text,omitempty"` // the whole trace in human-readable form
}

// Path is the path to one root of the object.
type Path struct {
	Hops []Hop       `json:"hops"`
	Key  tapestry.ID `json:"key,omitzero"` // the salted key
}

// Hop is one node on a path.
type Hop struct {
	Node     tapestry.ID `json:"node"`
	Rule     string      `json:"rule"`
	Level    int         `json:"level"`
	Digit    int         `json:"digit"`
	Pointers int         `json:"pointers"`
	RTTMs    float64     `json:"rtt_ms"`
	HeldMs   float64     `json:"held_ms"`
	Host     string      `json:"host,omitempty"`
}

// StatusRequest asks for the state of the daemon. With Wait, the daemon replies only after it has
// joined.
type StatusRequest struct {
	Wait  bool `json:"wait"`
	Files bool `json:"files,omitempty"` // check each published file on disk
	// Only, if not nil, permits the daemon to omit other files from StatusReply.Objects.
	Only *FileSelection `json:"only,omitempty"`
}

// A FileSelection selects the published files at and below Paths, the manifests of all folders if
// there is a path, the files of GUIDs, and all files with the same content as one of these.
type FileSelection struct {
	Paths [][]byte        `json:"paths,omitempty"` // bytes, because they need not be UTF-8
	GUIDs []tapestry.GUID `json:"guids,omitempty"`
}

// BriefStatus asks for the status without the published files.
var BriefStatus = StatusRequest{Only: &FileSelection{}}

// StatusReply is the daemon's state.
type StatusReply struct {
	Version string          `json:"version"`
	Addrs   []string        `json:"addrs"` // addresses that other nodes can use as seeds
	UptimeS float64         `json:"uptime_s"`
	Objects []Object        `json:"objects"`
	Node    tapestry.Status `json:"node"`
	IPFS    *IPFSNode       `json:"ipfs,omitempty"`
	Mirror  *MirrorStatus   `json:"mirror,omitempty"` // nil if the mirror is disabled
	Stores  []Store         `json:"stores,omitempty"`
	Access  Access          `json:"access"`
	Host    string          `json:"host,omitempty"`
	Process ProcessID       `json:"process,omitzero"`
	// Conditions lists the current problems of all parts, the most severe first.
	Conditions []tapestry.Condition `json:"conditions"`
	// Ports lists the ports that the settings have opened, such as "4160/udp".
	Ports []string `json:"ports,omitempty"`
	// Logged lists the other distinct warnings and errors of the last hour, oldest first.
	Logged []LogEntry `json:"logged"`
	// WithdrawnFolders lists the directories that are no longer shared, but overlap one that is.
	WithdrawnFolders []string `json:"withdrawn_folders,omitempty"`
}

// Access describes who may join the daemon's overlay.
type Access struct {
	// By lists what other nodes need: "secret", "allow file", "certificate" or "swarm key". If it is
	// empty, the overlay is open.
	By      []string `json:"by"`
	Exposed bool     `json:"exposed"` // the daemon listens beyond loopback
	// SecretOptional means that the daemon has a secret, but does not require it yet.
	SecretOptional bool `json:"secret_optional,omitempty"`
	Secrets        int  `json:"secrets,omitempty"` // number of valid secrets: two during a rotation
	// Warnings lists the settings that restrict less than they seem to.
	Warnings []string `json:"warnings,omitempty"`
	// Summary is the result of Summarize.
	Summary string `json:"summary,omitempty"`
}

// Summarize describes who has access. Unlike Text, it is never empty.
func (a Access) Summarize() string {
	if text := a.Text(); text != "" {
		return text
	}
	return "open: anyone on this host, and any node that the daemon connects to, can fetch what is published"
}

// Text describes the access for the user, including how to restrict it. It is empty for an open
// overlay on loopback.
func (a Access) Text() string {
	switch {
	case len(a.By) > 0:
		text := "private (" + strings.Join(a.By, ", ") + ")"
		if a.Secrets > 1 {
			text += fmt.Sprintf("; %d secrets are valid", a.Secrets)
		}
		return text
	case a.SecretOptional:
		return "open: the secret is optional; once all nodes have it, restart them without --secret-optional"
	case a.Exposed:
		return "open: anyone who can reach this port can join, and fetch what is published; for a new private overlay, start with --private"
	}
	return ""
}

// LogEntry is a warning or an error from the daemon's log.
type LogEntry struct {
	Text  string  `json:"text"`
	AgeS  float64 `json:"age_s"` // time since it was last logged
	Count int     `json:"count"`
}

// String formats the entry with its age.
func (e LogEntry) String() string {
	when := fmt.Sprintf("%v ago", time.Duration(e.AgeS)*time.Second)
	if e.Count > 1 {
		when = fmt.Sprintf("%d times, last %s", e.Count, when)
	}
	return fmt.Sprintf("%s (%s)", strings.ReplaceAll(e.Text, "\n", "; "), when)
}

// Store is the status of a content store whose objects the daemon publishes.
type Store struct {
	Name    string `json:"name"`
	URL     string `json:"url"`
	App     string `json:"app"`
	Healthy bool   `json:"healthy"`
	Objects int    `json:"objects"`
}

// IPFSNode is the status of the IPFS node whose content the daemon publishes.
type IPFSNode struct {
	Peer    string `json:"peer"`              // peer ID; empty until the node has responded
	Trouble string `json:"trouble,omitempty"` // the current error; empty while the node responds
}

// Fetched describes a completed download.
type Fetched struct {
	GUID     tapestry.GUID `json:"guid"`
	Size     int64         `json:"size"`
	Replica  Replica       `json:"replica"`
	Hops     int           `json:"hops"`
	RTTMs    float64       `json:"rtt_ms"`
	Attempts int           `json:"attempts"`
	Streamed bool          `json:"streamed"`
}

// PathsText counts connections by their path, as in "2 direct, 1 relayed".
func PathsText(conns []tapestry.Connection) string {
	counts := map[string]int{}
	for _, c := range conns {
		counts[c.Path]++
	}
	var texts []string
	for _, path := range slices.Sorted(maps.Keys(counts)) {
		texts = append(texts, fmt.Sprintf("%d %s", counts[path], path))
	}
	return strings.Join(texts, ", ")
}
