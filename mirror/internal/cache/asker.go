package cache

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// asker is another machine that gets a file.
type asker struct {
	*Cache
	to   io.Writer
	guid tapestry.GUID
	id   peer.ID

	file   *blobs.Reader // nil until it is asked for
	digest blobs.Digest
	joined bool // it is one of those that the file is sent to
	sent   bool // it has requested parts other than single ones
}

// end ends what was begun for the machine.
func (a *asker) end() {
	if a.joined {
		a.feeding.leave(a.digest, a.id)
	}
	if a.sent {
		a.verifier.noteTransfer(a.digest)
	}
	if a.file != nil {
		a.file.Close()
	}
}

func (a *asker) refuse(status int, header http.Header) error {
	return (&http.Response{StatusCode: status, ProtoMajor: 1, ProtoMinor: 1, Header: header}).Write(a.to)
}

// request is what a machine asks for.
type request struct {
	digest blobs.Digest
	path   string // what follows the digest
	want   span
	who    peer.AddrInfo
}

// read reads a request. What it says of the machine's addresses is told to others.
func (a *asker) read(q *http.Request) (r request, err error) {
	name, _, _ := strings.Cut(strings.TrimPrefix(q.URL.Path, "/"), "/")
	r.path = strings.TrimPrefix(q.URL.Path, "/"+name)
	if r.digest, err = blobs.ParseDigest(name); err != nil {
		return r, err
	}
	if err = json.Unmarshal([]byte(q.Header.Get(headerPeer)), &r.who); err != nil {
		return r, err
	}
	if _, err = fmt.Sscanf(q.Header.Get("Range"), "bytes=%d-%d", &r.want.from, &r.want.to); err != nil {
		return r, err
	}
	r.want.to++
	if r.want.from < 0 || r.want.to < r.want.from || guid(r.digest) != a.guid || r.who.ID != a.id {
		return r, errors.New("want a range, and the asker's own addresses")
	}
	return r, nil
}

// answer answers a request.
func (a *asker) answer(ctx context.Context, q *http.Request) error {
	r, err := a.read(q)
	switch {
	case err != nil:
		return a.refuse(http.StatusBadRequest, nil)
	case r.path != "" && r.path != statesPath && r.path != singlePath:
		return a.sendRecord(r.path[1:], r.digest)
	case a.file != nil && a.private(r.digest) && !a.shared.contains(r.digest):
		return a.refuse(http.StatusNotFound, nil)
	case a.file == nil:
		if a.file, err = a.findVerified(ctx, r.digest, peerVerifyWait, a.findPublic); err != nil {
			return a.refuse(http.StatusNotFound, nil)
		}
		a.digest = r.digest
		a.file.Early()
	}
	var at flow
	a.feeding.change(r.digest, func(f *flow) { at = *f })
	if !a.joined && !at.origin && a.awaitMore(ctx, r) != nil { // this machine may wait for that one
		return a.refuse(http.StatusServiceUnavailable, nil)
	}
	size, err := a.file.Size()
	if err != nil {
		return a.refuse(http.StatusServiceUnavailable, nil)
	}
	return a.send(ctx, r, size, http.Header{
		headerSize: {strconv.FormatInt(size, 10)}, headerHops: {strconv.Itoa(at.hops)}, headerWhole: {strconv.FormatBool(a.file.Whole())},
	})
}

// moreTime is how long a machine waits for this one to have more than it has itself.
const moreTime = 500 * time.Millisecond

// awaitMore waits until this machine has more of the file than the asker.
func (a *asker) awaitMore(ctx context.Context, r request) error {
	if r.path != "" && a.file.Have() <= r.want.from {
		return errNotNow
	}
	ctx, cancel := context.WithTimeout(ctx, moreTime)
	defer cancel()
	return a.file.Await(ctx, r.want.from)
}

// send sends states or a part, unless the file is sent to others already.
func (a *asker) send(ctx context.Context, r request, size int64, header http.Header) error {
	if r.path == statesPath {
		return a.sendStates(ctx, size, header)
	}
	if r.path != singlePath {
		if others := a.join(r.who, size); len(others) > 0 {
			text, err := json.Marshal(others)
			if err != nil {
				return err
			}
			return a.refuse(http.StatusServiceUnavailable, http.Header{headerAsk: {string(text)}, headerWhole: header[headerWhole]})
		}
		a.sent = true
	}
	return a.sendPart(span{r.want.from, min(r.want.to, size)}, header)
}

// join adds the machine to those that get a file from here, or returns these if there are enough.
func (a *asker) join(who peer.AddrInfo, size int64) (others []peer.AddrInfo) {
	if size > small && !a.joined {
		others, a.joined = a.feeding.join(a.digest, who)
	}
	return others
}

// sendPart sends some bytes of the file.
func (a *asker) sendPart(want span, header http.Header) error {
	if _, err := a.file.Seek(want.from, io.SeekStart); err != nil {
		return err
	}
	length := max(want.to-want.from, 0)
	return (&http.Response{
		StatusCode: http.StatusPartialContent, ProtoMajor: 1, ProtoMinor: 1, Header: header,
		ContentLength: length, Body: io.NopCloser(io.LimitReader(a.file, length)),
	}).Write(a.to)
}

// sendStates sends the states after each part but the last, as they become known.
func (a *asker) sendStates(ctx context.Context, size int64, header http.Header) error {
	states, err := a.statesOf(ctx, a.digest, a.file)
	if err != nil {
		return a.refuse(http.StatusNotFound, nil)
	}
	count := max(blobs.Parts(size)-1, 0)
	return (&http.Response{
		StatusCode: http.StatusPartialContent, ProtoMajor: 1, ProtoMinor: 1, Header: header,
		ContentLength: int64(count * len(blobs.State{})), Body: io.NopCloser(states.Text(ctx, count)),
	}).Write(a.to)
}
