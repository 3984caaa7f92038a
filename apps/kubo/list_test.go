package kubo

import (
	"fmt"
	"testing"

	"github.com/ipfs/go-cid"
	"github.com/tapestry-dolr/tapestry"
)

// The first four forms are those that Kubo sends.
func TestParseLine(t *testing.T) {
	const sha256 = "bafkreihrdjbbawahcfrtngteb27u2jkavxn3wxlnda2kiicdz3lyhctzby"
	for _, tt := range []struct {
		format, cid    string
		object, failed bool
	}{
		{format: `{"Ref":"%s","Err":""}`, cid: sha256, object: true},
		{format: `{"Ref":"%s","Err":""}`, cid: "bafkr4iaeqhm3cihubzecdc7gagw26osss5cnr7zsfvmbvpqiwzgb7shsgq", object: true}, // BLAKE3
		{format: `{"Cid":"%s","Type":"indirect"}`, cid: "QmVUQvvheV4XcE3cckozvdZNeho6SBoiXACUccja8kdtv1", object: true},
		{format: `{"Cid":"%s","Type":"recursive"}`, cid: "bafyaacykbeeaeeqdnbuqugad"}, // identity
		{format: `{"Err": "", "Ref": "%s"}`, cid: sha256, object: true},
		{format: " %s"},
		{format: `{"Ref":"%s","Err":"no such block"}`, cid: sha256, failed: true},
		{format: `{"Ref":"%s","Err":""}`, cid: sha256[:58] + "!", failed: true},
		{format: `{"Ref":"%s","Err":""}`, failed: true},
		{format: `{"Ref":"%s`, cid: sha256, failed: true},
	} {
		line := fmt.Sprintf(tt.format, tt.cid)
		var want tapestry.GUID
		if tt.object {
			want = tapestry.GUIDFromMultihash(cid.MustParse(tt.cid).Hash())
		}
		if g, ok, err := parseLine([]byte(line)); g != want || ok != tt.object || (err != nil) != tt.failed {
			t.Errorf("parseLine(%s) = %v, %v, %v; want %v", line, g, ok, err, want)
		}
	}
}
