package kubo

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
	"github.com/multiformats/go-multibase"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/base/unixsocket"
)

// API is a client of Kubo's RPC API. It uses the commands id, key/sign, pin/ls and refs/local.
type API struct {
	// At is the URL or multiaddr of the API, or the path of Kubo's repository, whose "api" file holds
	// that address.
	At string
	// Authorization returns the Authorization header, or "" if Kubo needs none. It is called for each
	// request, so the secret may change. It may be nil.
	Authorization func() string
	Client        *http.Client
}

// Check returns an error if at is not a valid value for API.At.
func Check(at string) error {
	_, err := endpoint(at)
	if errors.Is(err, os.ErrNotExist) { // Kubo is not running yet
		return nil
	}
	return err
}

// endpoint resolves at to a URL. It is called for each request, because the address can change when
// Kubo restarts.
func endpoint(at string) (*url.URL, error) {
	if strings.Contains(at, "://") {
		u, err := url.Parse(at)
		if err != nil || u.Host == "" || (u.Scheme != "http" && u.Scheme != "https") {
			return nil, fmt.Errorf("%q: want a URL such as http://127.0.0.1:5001", at)
		}
		return u, nil
	}
	if a, err := multiaddr.NewMultiaddr(at); err == nil {
		return multiaddrURL(a)
	}
	if _, _, err := net.SplitHostPort(at); err == nil && !filepath.IsAbs(at) { // C:\repo has a colon too.
		return &url.URL{Scheme: "http", Host: at}, nil
	}
	if !filepath.IsAbs(at) {
		return nil, fmt.Errorf("%q: want the URL of Kubo's RPC API, such as http://127.0.0.1:5001, or the absolute path of its repository", at)
	}
	text, err := input.ReadBytes(filepath.Join(at, "api"), input.MaxKeyFile)
	if err != nil {
		return nil, fmt.Errorf("cannot read the address of Kubo's RPC API, which is in its repository while Kubo runs: %w", err)
	}
	found := strings.TrimSpace(string(text))
	if _, err := multiaddr.NewMultiaddr(found); err != nil && filepath.IsAbs(found) {
		return nil, fmt.Errorf("%s: %q is not an address", filepath.Join(at, "api"), text)
	}
	return endpoint(found)
}

// unixScheme marks a URL whose path is that of a Unix socket.
const unixScheme = "unix"

// unixTransport returns a transport that sends every request to the socket at path. It keeps no
// connection open, so it needs no cleanup.
func unixTransport(path string) http.RoundTripper {
	return &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return unixsocket.Dial(ctx, path)
		},
	}
}

// multiaddrURL converts a multiaddr to a URL. It rejects protocols that it does not implement,
// because ignoring one could send the secret in clear text.
func multiaddrURL(a multiaddr.Multiaddr) (*url.URL, error) {
	transport, _ := peer.SplitAddr(a)
	network, host, err := manet.DialArgs(a)
	if err == nil && network == "unix" {
		return &url.URL{Scheme: unixScheme, Path: host}, nil
	}
	if err != nil || !strings.HasPrefix(network, "tcp") {
		return nil, fmt.Errorf("%q: want the address of an RPC API, such as /ip4/127.0.0.1/tcp/5001 or /unix/run/ipfs/api.sock", a)
	}
	port := slices.IndexFunc(transport, func(c multiaddr.Component) bool { return c.Code() == multiaddr.P_TCP })
	switch rest := transport[port+1:].String(); rest {
	case "", "/http":
		return &url.URL{Scheme: "http", Host: host}, nil
	case "/https", "/tls", "/tls/http":
		return &url.URL{Scheme: "https", Host: host}, nil
	default:
		return nil, fmt.Errorf("%q: %s is not supported: want /http, /https or /tls/http after the port, or a URL", a, rest)
	}
}

// requireTLS is a transport that refuses plain HTTP. net/http would pass the secret on in a
// redirect from HTTPS to HTTP on the same host.
type requireTLS struct{ http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t requireTLS) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "https" {
		return nil, errors.New("refusing a redirect from HTTPS to plain HTTP")
	}
	return t.RoundTripper.RoundTrip(r)
}

// identity is the result of Kubo's id command.
type identity struct {
	peer.AddrInfo
	key     crypto.PubKey
	version string
}

func (a *API) identity(ctx context.Context) (id identity, err error) {
	var reply struct {
		ID, PublicKey, AgentVersion string
		Addresses                   []string
	}
	if err := a.call(ctx, "id", nil, &reply); err != nil {
		return id, err
	}
	id.version = reply.AgentVersion
	if id.ID, err = peer.Decode(reply.ID); err != nil {
		return id, fmt.Errorf("id: %w", err)
	}
	raw, err := base64.StdEncoding.DecodeString(reply.PublicKey)
	if err == nil {
		id.key, err = crypto.UnmarshalPublicKey(raw)
	}
	if err != nil {
		return id, fmt.Errorf("id: public key: %w", err)
	}
	for _, text := range reply.Addresses {
		at, err := multiaddr.NewMultiaddr(text)
		if err != nil {
			continue // skip transports that this build does not know
		}
		if at, _ = peer.SplitAddr(at); at != nil {
			id.Addrs = append(id.Addrs, at)
		}
	}
	return id, nil
}

// redacted returns At without its password, for logging.
func (a *API) redacted() string {
	if u, err := url.Parse(a.At); err == nil && u.User != nil {
		return u.Redacted()
	}
	return a.At
}

// sign has Kubo sign payload with its identity key.
func (a *API) sign(ctx context.Context, payload []byte) ([]byte, error) {
	var reply struct{ Signature string }
	if err := a.call(ctx, "key/sign?key=self", payload, &reply); err != nil {
		return nil, err
	}
	_, signature, err := multibase.Decode(reply.Signature)
	return signature, err
}

// maxReply limits the size of a response, or of one line of a streaming response, in bytes.
const maxReply = 1 << 20

func (a *API) call(ctx context.Context, command string, file []byte, reply any) error {
	r, err := a.open(ctx, command, file)
	if err != nil {
		return err
	}
	defer r.Body.Close()
	if err := json.NewDecoder(io.LimitReader(r.Body, maxReply)).Decode(reply); err != nil {
		return fmt.Errorf("%s: invalid response from Kubo's RPC API: %w", command, err)
	}
	return nil
}

// trailerError returns an error that has occurred mid-stream, which Kubo reports in an HTTP
// trailer.
func trailerError(r *http.Response) error {
	if why := r.Trailer.Get("X-Stream-Error"); why != "" {
		return errors.New(why)
	}
	return nil
}

// open sends a command, with file as a multipart upload if it is non-nil, and returns the response
// if it is a success.
func (a *API) open(ctx context.Context, command string, file []byte) (*http.Response, error) {
	at, err := endpoint(a.At)
	if err != nil {
		return nil, err
	}
	client, base := *a.Client, at
	switch at.Scheme {
	case "https":
		client.Transport = requireTLS{cmp.Or(client.Transport, http.DefaultTransport)}
	case unixScheme:
		client.Transport = unixTransport(at.Path)
		base = &url.URL{Scheme: "http", Host: "localhost"}
	}
	command, query, _ := strings.Cut(command, "?")
	q, err := http.NewRequestWithContext(ctx, http.MethodPost, base.JoinPath("api/v0", command).String()+"?"+query, nil)
	if err != nil {
		return nil, err
	}
	if file != nil {
		var form bytes.Buffer
		parts := multipart.NewWriter(&form)
		part, err := parts.CreateFormFile("file", "payload")
		if err == nil {
			_, err = part.Write(file)
		}
		if err = errors.Join(err, parts.Close()); err != nil {
			return nil, err
		}
		q.Body, q.ContentLength = io.NopCloser(&form), int64(form.Len())
		q.Header.Set("Content-Type", parts.FormDataContentType())
	}
	if a.Authorization != nil {
		if header := a.Authorization(); header != "" {
			q.Header.Set("Authorization", header)
		}
	}
	r, err := client.Do(q)
	if err != nil {
		return nil, err
	}
	if r.StatusCode == http.StatusOK {
		return r, nil
	}
	defer r.Body.Close()
	return nil, responseError(at, command, r)
}

// responseError converts an error response to an error with advice on how to fix it.
func responseError(at *url.URL, command string, r *http.Response) error {
	text, _ := io.ReadAll(io.LimitReader(r.Body, 1000)) // a partial body is still useful
	var reply struct{ Message string }
	if json.Unmarshal(text, &reply) == nil && reply.Message != "" {
		text = []byte(reply.Message)
	}
	err := fmt.Errorf("%s refuses %s: %s: %s", at.Redacted(), command, r.Status, bytes.TrimSpace(text))
	switch r.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden:
		return fmt.Errorf("%w (API.Authorizations in Kubo's configuration has to allow /api/v0/id, key/sign, pin/ls and refs/local; set the secret with ipfs_auth_file)", err)
	case http.StatusNotFound, http.StatusMethodNotAllowed:
		return fmt.Errorf("%w (is that the RPC API of Kubo 0.25 or newer, port 5001, and not its gateway?)", err)
	}
	return err
}
