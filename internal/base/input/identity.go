package input

import (
	"errors"
	"strings"
)

// maxNameLength separates likely host names from mistyped IDs, which have 40 characters or more.
const maxNameLength = 36

// IdentityError explains why an access rule refuses text, which failed to parse with err.
func IdentityError(text string, err error) error {
	if len(text) > maxNameLength && !strings.ContainsAny(text, ".-") {
		return err
	}
	return errors.New("access rules take only complete IDs, because any node can claim a host name")
}
