package daemon

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// readAllowed reads the allow file, if any, which must list at least one peer.
func (p *plan) readAllowed() (err error) {
	path := p.cfg.AllowFile
	if path == "" {
		return nil
	}
	p.lists.allowFile = path
	if p.lists.allowed, err = readPeers(path); err != nil {
		return fmt.Errorf("allow_file: %w", err)
	}
	if len(p.lists.allowed) == 0 {
		return fmt.Errorf("allow_file: %s lists no peers, so the daemon would reject every node: add the peer IDs of all nodes, one per line; its own is %s",
			path, p.selfText())
	}
	return nil
}

// readPeers reads a list of nodes. A line has a peer ID, a node ID, a multiaddr that ends in a peer
// ID, or a line of the output of tapestry id or tapestry nodes, as text or JSON. Blank lines and #
// comments are skipped.
func readPeers(path string) (map[tapestry.ID]bool, error) {
	text, err := input.ReadFile(path)
	if err != nil {
		return nil, err
	}
	peers := map[tapestry.ID]bool{}
	for line, err := range input.Lines(path, bytes.NewReader(takeJSON(text, peers))) {
		if err != nil {
			return nil, err
		}
		words := strings.Fields(line.Text)
		switch {
		case len(words) == 0 || words[0] == "NODE": // the header of tapestry nodes
			continue
		case len(words) == 2 && (words[0] == "node" || words[0] == "peer"):
			words = words[1:]
		}
		id, err := parseNode(words[0])
		if err == nil && slices.ContainsFunc(words[1:min(len(words), 2)], isNode) {
			err = errors.New("want one per line")
		}
		if err != nil {
			return nil, line.Wrap(fmt.Errorf("%q is not a peer ID or node ID: %w", line.Text, err))
		}
		peers[id] = true
	}
	return peers, nil
}

// takeJSON adds the nodes in the JSON values of text to peers, and returns text with those values
// blanked. The output of tapestry nodes --json may be too long for a line.
func takeJSON(text []byte, peers map[tapestry.ID]bool) (rest []byte) {
	type node struct {
		ID *tapestry.ID `json:"id"`
	}
	for len(text) > 0 {
		var raw json.RawMessage
		var nodes []node
		d := json.NewDecoder(bytes.NewReader(text))
		if (text[0] == '{' || text[0] == '[') && d.Decode(&raw) == nil {
			if raw[0] == '{' {
				raw = slices.Concat([]byte("["), raw, []byte("]"))
			}
			if json.Unmarshal(raw, &nodes) == nil && !slices.Contains(nodes, node{}) {
				for _, n := range nodes {
					peers[*n.ID] = true
				}
				rest = append(rest, bytes.Repeat([]byte("\n"), bytes.Count(raw, []byte("\n")))...)
				text = text[d.InputOffset():]
				continue
			}
		}
		line, after, _ := bytes.Cut(text, []byte("\n"))
		rest, text = append(append(rest, line...), '\n'), after
	}
	return rest
}

func parseNode(text string) (tapestry.ID, error) {
	if id, err := tapestry.ParseID(text); err == nil {
		return id, nil
	}
	if _, id, ok := strings.Cut(text, "/p2p/"); ok {
		text = id
	}
	p, err := peer.Decode(text)
	if err != nil {
		return tapestry.ID{}, input.IdentityError(text, err)
	}
	return tapestry.NodeIDFromPeer(p), nil
}

func isNode(text string) bool {
	_, err := parseNode(text)
	return err == nil && len(text) >= 40
}
