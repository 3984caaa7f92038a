package kubo

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base32"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
)

// Strategies are the supported values of Kubo's Provide.Strategy: all blocks, the blocks of pinned
// content, or only the pinned roots.
var Strategies = []string{"all", "pinned", "roots"}

// listCommands maps each strategy to the commands that list its CIDs. Pinned content comes first,
// so that it has priority if the overlay cannot accept everything.
var listCommands = map[string][]string{
	"all":    {listPins + "recursive", listPins + "direct", "refs/local"},
	"pinned": {listPins + "recursive", listPins + "direct", listPins + "indirect"},
	"roots":  {listPins + "recursive", listPins + "direct"},
}

// listPins, followed by a type, lists pins. Unless it is offline, Kubo asks its peers for a block
// that it has lost, and waits indefinitely.
const listPins = "pin/ls?stream=true&offline=true&type="

// listTimeout bounds one listing, which takes minutes for many millions of blocks.
const listTimeout = time.Hour

// A listing is one pass over the content of a Kubo node.
type listing struct {
	api      *API
	strategy string
	peer     peer.ID

	// The results, set when the iteration of objects ends.
	took time.Duration
	err  error
}

// objects iterates over the objects to publish, possibly with repetitions. If the list is
// incomplete, the last element is an error.
func (l *listing) objects(ctx context.Context) iter.Seq2[tapestry.GUID, error] {
	return func(yield func(tapestry.GUID, error) bool) {
		began := time.Now()
		l.err = l.run(ctx, func(g tapestry.GUID) bool { return yield(g, nil) })
		l.took = time.Since(began)
		if errors.Is(l.err, errOtherPeer) {
			yield(tapestry.GUID{}, l.err)
		} else if l.err != nil && !errors.Is(l.err, errStopped) { // One lost block must not hide new pins.
			yield(tapestry.GUID{}, tapestry.ErrIncomplete)
		}
	}
}

// errStopped means that the consumer of a listing ended it early.
var errStopped = errors.New("listing stopped")

var errOtherPeer = errors.New("the peer ID changed")

func (l *listing) run(ctx context.Context, yield func(tapestry.GUID) bool) error {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	for _, command := range listCommands[l.strategy] {
		if err := l.api.refs(ctx, command, yield); err != nil {
			return err
		}
	}
	// refs/local ends without an error if Kubo's datastore closes, so check that Kubo is still up.
	id, err := l.api.identity(ctx)
	if err == nil && id.ID != l.peer {
		err = fmt.Errorf("%w to %s", errOtherPeer, id.ID)
	}
	return err
}

// refs yields the object of every CID that a listing command returns. The listing is complete only
// if the error is nil.
func (a *API) refs(ctx context.Context, command string, yield func(tapestry.GUID) bool) error {
	r, err := a.open(ctx, command, nil)
	if err != nil {
		return err
	}
	defer r.Body.Close()
	lines := bufio.NewScanner(r.Body)
	lines.Buffer(make([]byte, 64<<10), maxReply)
	for lines.Scan() {
		g, ok, err := parseLine(lines.Bytes())
		if err != nil {
			return fmt.Errorf("%s: %w", command, errors.Join(err, lines.Err(), trailerError(r)))
		}
		if ok && !yield(g) {
			return errStopped
		}
	}
	if err := errors.Join(lines.Err(), trailerError(r)); err != nil {
		return fmt.Errorf("%s: %w", command, err)
	}
	return nil
}

// parseLine returns the object in a line of refs/local or pin/ls. ok is false if the line names
// nothing that needs a provider.
func parseLine(line []byte) (g tapestry.GUID, ok bool, err error) {
	if g, ok := parseCommonRef(line); ok || len(bytes.TrimSpace(line)) == 0 {
		return g, ok, nil
	}
	var fields struct{ Ref, Err, Cid string }
	if err := json.Unmarshal(line, &fields); err != nil {
		return g, false, err
	}
	if fields.Err != "" {
		return g, false, errors.New(fields.Err)
	}
	c, err := cid.Decode(fields.Ref + fields.Cid)
	if err != nil || c.Prefix().MhType == multihash.IDENTITY { // an identity CID embeds its content
		return g, false, err
	}
	return tapestry.GUIDFromMultihash(c.Hash()), true, nil
}

// parseCommonRef is the fast path of parseLine, for the form of nearly all lines of refs/local: a
// raw CIDv1 with a SHA-256 multihash, in base32.
func parseCommonRef(line []byte) (g tapestry.GUID, ok bool) {
	const (
		before, after = `{"Ref":"b`, `","Err":""}`
		header        = "\x01\x55\x12\x20" // version 1, raw, SHA-256, 32 bytes
		size, encoded = 36, 58
	)
	if len(line) != len(before)+encoded+len(after) || !bytes.HasPrefix(line, []byte(before)) || !bytes.HasSuffix(line, []byte(after)) {
		return g, false
	}
	// The decoder copies its input, which needs no allocation up to 32 bytes.
	text := line[len(before) : len(before)+encoded]
	c, err := cidEncoding.AppendDecode(make([]byte, 0, size), text[:32])
	if err == nil {
		c, err = cidEncoding.AppendDecode(c, text[32:])
	}
	if err != nil || len(c) != size || string(c[:len(header)]) != header {
		return g, false
	}
	return tapestry.GUIDFromMultihash(c[2:]), true
}

// cidEncoding is the multibase with the prefix "b".
var cidEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)
