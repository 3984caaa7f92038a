package daemon

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/pnet"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/kubo"
	"github.com/tapestry-dolr/tapestry/internal/input"
)

// secrets holds the contents of the configured token and key files.
type secrets struct {
	token         string   // bearer token for publishing over HTTP
	swarm         pnet.PSK // pre-shared key of a private network, or nil
	authorization string   // Authorization header for the IPFS node
}

// readSecrets reads the secret files of cfg. Errors name the setting.
func readSecrets(cfg config.Config) (s secrets, err error) {
	if path := cfg.HTTPTokenFile; path != "" {
		if s.token, err = readToken(path); err != nil {
			return s, fmt.Errorf("http_token_file: %w", err)
		}
	}
	if path := cfg.SwarmKeyFile; path != "" {
		if s.swarm, err = readSwarmKey(path); err != nil {
			return s, fmt.Errorf("swarm_key_file: %w", err)
		}
	}
	if path := cfg.IPFSAuthFile; path != "" {
		secret, err := readToken(path)
		if err == nil {
			s.authorization, err = kubo.Authorization(secret)
		}
		if err != nil {
			return s, fmt.Errorf("ipfs_auth_file: %s: %w", path, err)
		}
	}
	return s, nil
}

// token returns the token that HTTP clients need to publish.
func (d *Daemon) token() string { return d.secrets.Load().token }

// authorization returns the Authorization header for the IPFS node.
func (d *Daemon) authorization() string { return d.secrets.Load().authorization }

// applySecrets applies reloaded secrets, provided that their file paths are unchanged. It returns
// the settings that need a restart: libp2p reads the swarm key only when the host starts.
func (d *Daemon) applySecrets(next config.Config, read secrets) (later []string) {
	now := *d.secrets.Load()
	if next.HTTPTokenFile == d.cfg.HTTPTokenFile {
		now.token = read.token
	}
	if next.IPFSAuthFile == d.cfg.IPFSAuthFile {
		now.authorization = read.authorization
	}
	d.secrets.Store(&now)
	if !slices.Equal(now.swarm, read.swarm) {
		later = append(later, "swarm_key_file")
	}
	return later
}

// readToken reads a file that holds a single line apart from comments.
func readToken(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	return input.Value(path, f)
}

// readSwarmKey reads a pre-shared key in the format of ipfs-swarm-key-gen.
func readSwarmKey(path string) (pnet.PSK, error) {
	b, err := os.ReadFile(path)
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
