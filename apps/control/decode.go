package control

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"

	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// maxShortValues allows a list of 100 000 files, however short their paths are.
const maxShortValues = 100_000

// maxDownloadValues allows a DownloadRequest whose lists are all full. Each hash state in it is a
// list of 32 short numbers.
const maxDownloadValues = 128 * MaxDownloadItems

// A contextFunc derives the context of an operation from its request.
type contextFunc func(*http.Request) (context.Context, context.CancelFunc, error)

// operation returns a handler that decodes a request of at most limit bytes, and calls serve. That
// returns an error only if it has not responded.
func operation[Q any](limit int, contextOf contextFunc, serve func(context.Context, http.ResponseWriter, *http.Request, Q) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel, err := contextOf(r)
		if err != nil {
			writeError(w, err)
			return
		}
		defer cancel()
		var q Q
		err = decodeRequest(w, r, limit, &q)
		if err == nil {
			err = serve(ctx, w, r, q)
		}
		if err != nil {
			writeError(w, err)
		}
	}
}

// decodeRequest reads a JSON body of at most limit bytes. It rejects unknown fields, so that an
// option of a newer command is not ignored.
func decodeRequest[Q any](w http.ResponseWriter, r *http.Request, limit int, q *Q) error {
	limits := input.JSONLimits{Bytes: limit, Token: limit, Width: limit, Values: maxShortValues}
	if _, ok := any(q).(*DownloadRequest); ok {
		limits.Width = MaxDownloadItems
		limits.Values = maxDownloadValues
	}
	body := limits.Reader(http.MaxBytesReader(w, r.Body, int64(limit)))
	strict := true
	switch any(q).(type) {
	case *DownloadRequest:
		strict = false // Its options only make a download faster.
	case *ExchangeRequest, *InviteRequest, *tunnel.ConnectSpec:
		text := new(bytes.Buffer)
		if err := json.NewDecoder(io.TeeReader(body, text)).Decode(new(base58Fields)); err != nil {
			return malformed(err)
		}
		body = text
	}
	d := json.NewDecoder(body)
	if strict {
		d.DisallowUnknownFields()
	}
	if err := d.Decode(q); err != nil {
		return malformed(err)
	}
	return nil
}

// malformed truncates err, which may quote the request.
func malformed(err error) error { return Errorf(BadRequest, "request: %.500s", err) }

// base58Fields has the fields of requests that libp2p decodes in quadratic time.
type base58Fields struct {
	Peers, Addresses []shortText
	Server           struct {
		ID    shortText
		Addrs []shortText
	}
}

// shortText only checks the length of a peer ID or address.
type shortText struct{}

func (*shortText) UnmarshalText(text []byte) error {
	return input.CheckLength(string(text), input.MaxAddress)
}
