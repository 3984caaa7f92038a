package daemon

import (
	"bytes"
	"crypto/subtle"
	"fmt"
	"net/http"
	"strings"

	"github.com/libp2p/go-libp2p/core/pnet"

	"github.com/tapestry-dolr/tapestry/apps/kubo"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// secrets holds the contents of the configured token and key files.
type secrets struct {
	token         string   // bearer token for publishing over HTTP
	swarm         pnet.PSK // pre-shared key of a private network, or nil
	ipfs          string   // secret of the IPFS node
	authorization string   // Authorization header for the IPFS node
}

// readSecrets reads the secret files of the settings. Errors name the setting.
func (p *plan) readSecrets() (err error) {
	cfg, s := p.cfg, &p.secrets
	if path := cfg.HTTPTokenFile; path != "" {
		if s.token, err = readToken(path); err != nil {
			return fmt.Errorf("http_token_file: %w", err)
		}
	}
	if path := cfg.SwarmKeyFile; path != "" {
		if s.swarm, err = readSwarmKey(path); err != nil {
			return fmt.Errorf("swarm_key_file: %w", err)
		}
	}
	if path := cfg.IPFSAuthFile; path != "" {
		s.ipfs, err = readToken(path)
		if err == nil {
			s.authorization, err = kubo.Authorization(s.ipfs)
		}
		if err != nil {
			return fmt.Errorf("ipfs_auth_file: %s: %w", path, err)
		}
	}
	return nil
}

// token returns the token that HTTP clients need to publish.
func (g *guard) token() string { return g.secrets.Load().token }

// authorization returns the Authorization header for the IPFS node.
func (g *guard) authorization() string { return g.secrets.Load().authorization }

// withBareToken lets clients of h omit the comment after the token in its file. The whole line
// stays valid, for the clients that send the file's contents.
func (g *guard) withBareToken(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		line := g.token()
		bare, hasComment := input.CutComment(line)
		scheme, presented, _ := strings.Cut(r.Header.Get("Authorization"), " ")
		if hasComment && bare != "" && subtle.ConstantTimeCompare([]byte(input.Unquote(presented)), []byte(bare)) == 1 {
			r = r.Clone(r.Context())
			r.Header.Set("Authorization", scheme+" "+line)
		}
		h.ServeHTTP(w, r)
	})
}

// applySecrets applies reloaded secrets, provided that their file paths are unchanged. libp2p reads
// the swarm key only when the host starts.
func (g *guard) applySecrets(next *plan) {
	now, read := *g.secrets.Load(), next.secrets
	if next.cfg.HTTPTokenFile == g.cfg.HTTPTokenFile {
		now.token = read.token
	}
	if next.cfg.IPFSAuthFile == g.cfg.IPFSAuthFile {
		now.ipfs, now.authorization = read.ipfs, read.authorization
	}
	g.secrets.Store(&now)
}

// readToken reads a file that holds a single line apart from comments.
func readToken(path string) (string, error) {
	text, err := input.ReadBytes(path, input.MaxKeyFile)
	if err != nil {
		return "", err
	}
	return input.Value(path, bytes.NewReader(text))
}

// readSwarmKey reads a pre-shared key in the format of ipfs-swarm-key-gen.
func readSwarmKey(path string) (pnet.PSK, error) {
	b, err := input.ReadBytes(path, input.MaxKeyFile)
	if err != nil {
		return nil, err
	}
	if key, err := pnet.DecodeV1PSK(bytes.NewReader(b)); err == nil {
		return key, nil // try the raw bytes first, because the key may be binary
	}
	var lines []string
	for line, err := range input.Lines(path, bytes.NewReader(b)) {
		if err != nil {
			return nil, err
		}
		lines = append(lines, line.Text)
	}
	key, err := pnet.DecodeV1PSK(strings.NewReader(strings.Join(lines, "\n")))
	if err != nil {
		return nil, fmt.Errorf("%s: want a key in the format of ipfs-swarm-key-gen, with /key/swarm/psk/1.0.0/, /base16/ and 64 hex digits on three lines: %w", path, err)
	}
	return key, nil
}
