package register

import (
	"fmt"
	"strings"
)

// reasons holds the latest failure of each source, such as a member, during one call. The call's
// last round often fails only for lack of time, which does not tell the user what to repair.
type reasons map[string]string

// add records err and returns it, prefixed with its source. A late failure replaces no earlier one.
func (r reasons) add(source string, err error, late bool) error {
	err = fmt.Errorf("%s: %w", source, err)
	if !late || r[source] == "" {
		r[source] = err.Error()
	}
	return err
}

// explain appends the reasons that err lacks. They are not the call's outcome, so it wraps none.
func (r reasons) explain(err error) error {
	for _, reason := range r { // unordered: like the members' responses
		if !strings.Contains(err.Error(), reason) {
			err = fmt.Errorf("%w\nearlier, %s", err, reason)
		}
	}
	return err
}
