package mux

import pool "github.com/libp2p/go-buffer-pool"

// A ring is a queue of bytes in a pooled buffer. An empty ring holds no memory.
type ring struct {
	buf         []byte
	start, size int
	hint        int // capacity of the next buffer, so that a busy ring does not grow in steps
}

// view returns n bytes from offset on, in two parts.
func (r *ring) view(offset, n int) (first, second []byte) {
	if n == 0 {
		return nil, nil
	}
	first = r.buf[(r.start+offset)%len(r.buf):]
	if n <= len(first) {
		return first[:n], nil
	}
	return first, r.buf[:n-len(first)]
}

func (r *ring) write(p []byte) {
	if need := r.size + len(p); need > len(r.buf) {
		grown := pool.Get(max(need, min(r.hint, 16*need)))
		r.peek(grown)
		pool.Put(r.buf)
		r.buf = grown[:cap(grown)]
		r.start = 0
	}
	first, second := r.view(r.size, len(p))
	copy(first, p)
	copy(second, p[len(first):])
	r.size += len(p)
}

// peek copies the oldest bytes to p, and returns their number.
func (r *ring) peek(p []byte) int {
	first, second := r.view(0, min(r.size, len(p)))
	return copy(p, first) + copy(p[len(first):], second)
}

// discard removes the oldest n bytes.
func (r *ring) discard(n int) {
	if n < r.size {
		r.size -= n
		r.start = (r.start + n) % len(r.buf)
	} else if r.buf != nil {
		pool.Put(r.take().buf)
	}
}

// take empties r, and returns a ring that owns its content.
func (r *ring) take() ring {
	taken := *r
	*r = ring{hint: len(r.buf)}
	return taken
}
