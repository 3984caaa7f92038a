package control

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/apps/tunnel"
	"github.com/tapestry-dolr/tapestry/transfer"
)

func decodeAs[Q any](body string) error {
	return decodeRequest(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body)), maxMany, new(Q))
}

func TestDecodeRequestLimits(t *testing.T) {
	id := "Qm" + strings.Repeat("2", 10_000)
	for i, c := range []struct {
		err  error
		want string
	}{
		{decodeAs[PublishRequest](`{"paths":["/a"` + strings.Repeat(`,"/a"`, 99_999) + `]}`), "<nil>"},
		{decodeAs[DownloadRequest](`{"newer":1}`), "<nil>"},
		{decodeAs[DownloadRequest](`{"local":[{}` + strings.Repeat(`,{}`, MaxDownloadItems) + `]}`), "too many elements"},
		{decodeAs[PublishRequest](`{"paths":[""` + strings.Repeat(`,""`, 1e6) + `]}`), "empty values"},
		{decodeAs[tunnel.ConnectSpec](`{"` + id + `":1}`), "unknown field"},
		{decodeAs[tunnel.ConnectSpec](`{"peers":["` + id + `"],"peers":[]}`), "too long"},
		{decodeAs[ExchangeRequest](`{"server":{"ID":"` + id + `"}}`), "too long"},
		{decodeAs[ExchangeRequest](`{"server":{"Addrs":["/p2p/` + id + `"]}}`), "too long"},
		{decodeAs[InviteRequest](`{"addresses":["/p2p/` + id + `"]}`), "too long"},
		{decodeAs[LocateRequest](`{"guid":"` + id + `"}`), "40 hex digits"},
	} {
		if got := fmt.Sprint(c.err); !strings.Contains(got, c.want) || len(got) > 600 {
			t.Errorf("request %d: %.700s, want %s", i, got, c.want)
		}
	}
}

func TestDecodeLargestDownloadRequest(t *testing.T) {
	state := transfer.State(bytes.Repeat([]byte{1}, len(transfer.State{})))
	text, err := json.Marshal(DownloadRequest{
		Items:   slices.Repeat([]transfer.Item{{Size: 1, Offset: 1, State: state}}, MaxDownloadItems),
		Local:   make([]transfer.LocalChunk, MaxDownloadItems),
		Partial: make([]PartialChunk, MaxDownloadItems),
		Share:   &Sharing{Paths: slices.Repeat([][][]byte{{{'a'}, {'b'}}}, MaxDownloadItems)},
	})
	if err == nil {
		err = decodeAs[DownloadRequest](string(text))
	}
	if err != nil {
		t.Error(err)
	}
}
