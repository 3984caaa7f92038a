//go:build !(386 || arm || mips || mipsle)

package config

// A byteCount has 64 bits on every system. Here it is int, the released type of its fields.
type byteCount = int
