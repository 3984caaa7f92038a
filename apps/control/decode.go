package control

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// maxShortValues allows a list of 100 000 files, however short their paths are.
const maxShortValues = 100_000

// maxDownloadValues allows a DownloadRequest whose lists are all full. Each hash state in it is a
// list of 32 short numbers.
const maxDownloadValues = 128 * MaxDownloadItems

// A contextFunc derives the context of an operation from its request's context and timeout, which
// is 0 if there is none.
type contextFunc func(context.Context, time.Duration) (context.Context, context.CancelFunc)

// handler returns a handler that calls serve, and responds with its error, if any.
func handler(contextOf contextFunc, serve func(context.Context, http.ResponseWriter, *http.Request) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		timeout, err := timeoutOf(r)
		if err == nil {
			ctx, cancel := contextOf(r.Context(), timeout)
			defer cancel()
			err = serve(ctx, w, r)
		}
		if err != nil {
			writeError(w, err)
		}
	}
}

// operation returns a handler that decodes a request of at most limit bytes, and calls serve. That
// returns an error only if it has not responded.
func operation[Q any](limit int, contextOf contextFunc, serve func(context.Context, http.ResponseWriter, *http.Request, Q) error) http.HandlerFunc {
	return handler(contextOf, func(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
		var q Q
		if err := decodeRequest(w, r, limit, &q); err != nil {
			return err
		}
		return serve(ctx, w, r, q)
	})
}

// decodeRequest reads a JSON body of at most limit bytes. It rejects unknown fields, so that an
// option of a newer command is not ignored.
func decodeRequest[Q any](w http.ResponseWriter, r *http.Request, limit int, q *Q) error {
	limits := input.JSONLimits{Bytes: limit, Token: limit, Width: limit, Values: maxShortValues}
	_, isDownload := any(q).(*DownloadRequest)
	if isDownload {
		limits.Width = MaxDownloadItems
		limits.Values = maxDownloadValues
	}
	body := limits.Reader(http.MaxBytesReader(w, r.Body, int64(limit)))
	switch any(q).(type) {
	case *ExchangeRequest, *InviteRequest, *tunnel.ConnectSpec:
		text := new(bytes.Buffer)
		if err := json.NewDecoder(io.TeeReader(body, text)).Decode(new(base58Fields)); err != nil {
			return malformed(err)
		}
		body = text
	}
	d := json.NewDecoder(body)
	if !isDownload { // Its options only make a download faster.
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
