//go:build 386 || arm || mips || mipsle

package config

// A byteCount has 64 bits on every system.
type byteCount = int64
