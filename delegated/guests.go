package delegated

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/multiformats/go-multibase"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// signedRecord is one provider record in the legacy PUT /routing/v1/providers request (IPIP-526),
// which Kubo's custom routers send. Payload is kept verbatim, because other nodes verify its
// signature.
type signedRecord struct {
	Schema    string
	Protocol  string
	Signature multibaseBytes
	Payload   json.RawMessage
}

// multibaseBytes is a byte slice that is encoded in JSON as a multibase string.
type multibaseBytes []byte

// UnmarshalJSON decodes multibase text.
func (m *multibaseBytes) UnmarshalJSON(b []byte) error {
	var text string
	if err := json.Unmarshal(b, &text); err != nil {
		return err
	}
	if err := input.CheckIdentifier(text); err != nil {
		return fmt.Errorf("signature: %w", err)
	}
	_, decoded, err := multibase.Decode(text)
	*m = decoded
	return err
}

// provideResult tells a provider how long its record stays published.
type provideResult struct {
	Schema      string
	Protocol    string
	AdvisoryTTL time.Duration // in nanoseconds, the unit that boxo expects
}

// provide returns the handler that publishes signed records for delegated providers (guests). It
// requires no bearer token, because the signature lets a provider publish only for itself.
func provide(n *tapestry.Node) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := checkGuestsEnabled(r.Context(), n); err != nil {
			writeError(w, err)
			return
		}
		var q struct{ Providers []signedRecord }
		if err := readJSON(r, &q, maxProviders, false); err != nil {
			writeError(w, err)
			return
		}
		reply := struct{ ProvideResults []provideResult }{[]provideResult{}}
		for i, p := range q.Providers {
			if p.Schema != "bitswap" {
				writeError(w, fmt.Errorf("%w: provider %d has the schema %q, want bitswap", errRequest, i, p.Schema))
				return
			}
			until, err := n.PublishFor(r.Context(), tapestry.SignedProvider{Payload: p.Payload, Signature: p.Signature, Protocol: p.Protocol})
			if errors.Is(err, tapestry.ErrWord) {
				writeText(w, err.Error(), http.StatusForbidden)
				return
			}
			if err != nil {
				writeError(w, err)
				return
			}
			reply.ProvideResults = append(reply.ProvideResults, provideResult{p.Schema, p.Protocol, time.Until(until)})
		}
		writeJSON(w, reply)
	}
}

// checkGuestsEnabled returns an error if the node currently accepts no delegated providers. It
// submits an empty record, so that a request can be rejected before its body is read.
func checkGuestsEnabled(ctx context.Context, n *tapestry.Node) error {
	_, err := n.PublishFor(ctx, tapestry.SignedProvider{})
	if errors.Is(err, tapestry.ErrWord) { // only the empty record was rejected
		return nil
	}
	return err
}
