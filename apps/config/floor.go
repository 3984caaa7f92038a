package config

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// MirrorFloor parses MirrorMinFree.
func (c Config) MirrorFloor() (mirror.Floor, error) {
	text := strings.TrimSpace(c.MirrorMinFree)
	if text == "" || text == "auto" {
		return mirror.RecommendedFloor(), nil
	}
	if number, ok := strings.CutSuffix(text, "%"); ok {
		if percent, err := input.Float(strings.TrimSpace(number)); err == nil && 0 <= percent && percent <= 100 {
			return mirror.Floor{Percent: percent}, nil
		}
	} else if digits, err := input.Size(text); err == nil {
		// A small number is a percentage or a size that lacks its unit.
		if bytes, err := strconv.ParseInt(digits, 10, 64); err == nil && (bytes == 0 || bytes > 100) {
			return mirror.Floor{Bytes: bytes}, nil
		}
	}
	return mirror.Floor{}, fmt.Errorf("mirror_min_free: %q: want a percentage such as 20%%, a size such as 10GiB, auto or 0", text)
}
