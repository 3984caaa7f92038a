package control

import (
	"fmt"
	"strings"
)

// explainUnknownOption recognizes the refusal of a request with a newer option. A daemon refuses
// unknown fields and values, so that a restriction is never dropped.
func explainUnknownOption(err error) error {
	if CodeOf(err) != BadRequest {
		return err
	}
	if field, ok := strings.CutPrefix(err.Error(), "request: json: unknown field "); ok {
		option := strings.TrimSuffix(strings.Trim(field, `"`), "_ns")
		return fmt.Errorf("--%s: %w", strings.ReplaceAll(option, "_", "-"), ErrOldDaemon)
	}
	return err
}
