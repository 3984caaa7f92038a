package transfer

import "sync/atomic"

// A prefiller prepares requests for patches with Download.Prefill. It is safe for concurrent use,
// and a nil *prefiller prepares requests for whole chunks.
type prefiller struct {
	fill func(item int, p []byte, offset int64) []Range
	// failed is set once a patch has given a wrong chunk. Only whole chunks show whose fault that is.
	failed atomic.Bool
}

// A pending is a task whose request a source has sent.
type pending struct {
	task    *task
	request request
	buf     []byte // has the bytes that the request omits; nil if there are none
}

func (f *prefiller) prepare(t *task) pending {
	p := pending{task: t, request: t.request}
	if f == nil || f.failed.Load() {
		return p
	}
	length := int64(ChunkSize)
	if t.request.offset != lastChunk {
		length = min(length, t.request.size-t.request.offset)
	}
	buf := getBuffer(length)
	for _, r := range f.fill(t.item, buf, t.request.offset) {
		p.request.omit.add(r) // A range that is not added is downloaded.
	}
	if len(p.request.omit) == 0 {
		putBuffer(buf)
		return p
	}
	p.buf = buf
	return p
}
