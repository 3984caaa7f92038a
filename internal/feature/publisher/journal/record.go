package journal

import (
	"encoding/base32"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A State is the last action that was requested for an object.
type State byte

// The states of a record.
const (
	None      State = 0
	Published State = 'p'
	Withdrawn State = 'w' // the roots may not have acknowledged the withdrawal yet
)

// A Record is the journal entry of one object.
type Record struct {
	pointers.Key
	State State
}

const objects = "/objects/"

var (
	appText    = base32.StdEncoding.WithPadding(base32.NoPadding)
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// keyOf returns the datastore key of an object's record, relative to the journal's prefix.
func keyOf(k pointers.Key) datastore.Key {
	return datastore.RawKey(objects + k.GUID.String() + "/" + appText.EncodeToString([]byte(k.App)))
}

// encode returns the stored value of a record: the state, and a checksum of key and state.
func encode(at datastore.Key, s State) []byte {
	return seal(at, []byte{byte(s)})
}

// decode parses a record from its datastore key and value.
func decode(at datastore.Key, value []byte) (r Record, err error) {
	if r.State, err = decodeState(at, value); err != nil {
		return r, err
	}
	guid, app, _ := strings.Cut(strings.TrimPrefix(at.String(), objects), "/")
	name, err := appText.DecodeString(app)
	if err != nil {
		return r, fmt.Errorf("invalid application: %w", err)
	}
	if r.GUID, err = idspace.Parse(guid); err != nil {
		return r, fmt.Errorf("invalid GUID: %w", err)
	}
	r.App = string(name)
	return r, nil
}

func decodeState(at datastore.Key, value []byte) (State, error) {
	if len(value) != 5 {
		return None, fmt.Errorf("%d bytes, want 5", len(value))
	}
	if _, err := unseal(at, value); err != nil {
		return None, err
	}
	s := State(value[0])
	if s != Published && s != Withdrawn {
		return None, fmt.Errorf("state %q, want 'p' or 'w'", s)
	}
	return s, nil
}
