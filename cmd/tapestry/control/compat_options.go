package control

import (
	"fmt"
	"strings"
)

// This file serves daemons of releases 0.3.0 and 0.4.0, which lack some options of services.

// explainUnknownOption recognizes the refusal of a request with a newer option. Daemons of all
// releases refuse unknown fields and values, so a restriction is never dropped.
func explainUnknownOption(err error) error {
	if CodeOf(err) != BadRequest {
		return err
	}
	if strings.Contains(err.Error(), `allow "[]"`) || strings.HasSuffix(err.Error(), `unknown field "only_peers"`) {
		return fmt.Errorf("an empty list: %w", ErrOldDaemon)
	}
	if field, ok := strings.CutPrefix(err.Error(), "request: json: unknown field "); ok {
		option := strings.TrimSuffix(strings.Trim(field, `"`), "_ns")
		return fmt.Errorf("--%s: %w", strings.ReplaceAll(option, "_", "-"), ErrOldDaemon)
	}
	return err
}
