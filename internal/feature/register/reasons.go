package register

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
)

// reasons holds the latest failure of each source, such as a member, during one call. The call's
// last round often fails only for lack of time, which does not tell the user what to repair.
type reasons map[string]string

// add records err and returns it, prefixed with its source. Requests time out just before ctx's
// deadline, so a failure at that time replaces no earlier one.
func (r reasons) add(ctx context.Context, source string, err error) error {
	err = fmt.Errorf("%s: %w", source, err)
	if deadline, ok := ctx.Deadline(); !ok || r[source] == "" || time.Until(deadline) > overlay.MaxDeadlineMargin {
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
