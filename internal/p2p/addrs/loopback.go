package addrs

import (
	"fmt"
	"strconv"
)

// LoopbackIfPort turns a bare port into a loopback address, and returns other text unchanged. That
// includes "0", which may be meant as "off".
func LoopbackIfPort(text string) string {
	if port, err := strconv.ParseUint(text, 10, 16); err == nil && port != 0 {
		return fmt.Sprintf("127.0.0.1:%d", port)
	}
	return text
}
