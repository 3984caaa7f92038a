package routetest

import (
	"github.com/cockroachdb/datadriven"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
)

// Configure runs d if it is one of the commands that configure the router, and reports whether it
// was:
//
//	hop KEY=NODE … | all=NODE   set the next hop for a key, or the default next hop
//	near NODE …                 set the near nodes of every key
//	full | room                 set whether the congestion window is full
func (r *Router) Configure(h *envtest.Harness, d *datadriven.TestData) bool {
	switch d.Cmd {
	case "hop":
		for _, a := range d.CmdArgs {
			if to := r.Env.ID(a.Vals[0]); a.Key == "all" {
				r.Default = to
			} else {
				r.Hops[h.Key(a.Key)] = to
			}
		}
	case "near":
		r.Nearby = nil
		for _, a := range d.CmdArgs {
			r.Nearby = append(r.Nearby, r.Env.ID(a.Key))
		}
	case "full", "room":
		r.Full = d.Cmd == "full"
	default:
		return false
	}
	return true
}
