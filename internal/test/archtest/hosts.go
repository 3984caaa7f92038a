package archtest

import (
	"go/ast"
	"go/types"
	"slices"
)

// hosts exists because a node may run on a program's host, and must then do only what
// nodehost.Host offers.
var hosts = callList{
	file:    "internal/test/archtest/hosts.txt",
	advice:  "this reaches past nodehost.Host: use that interface",
	matches: reachesIntoHost,
}

var (
	// outsideHostRule has the packages that implement that interface, or make hosts of their own.
	outsideHostRule = []string{
		"apps", "bench", "cmd", "examples", "internal/test", "tapestrytest",
		"internal/p2p/addrs", "internal/p2p/bulk", "internal/p2p/hostconfig", "internal/p2p/limits",
		"internal/p2p/dialback", "internal/p2p/nodehost", "internal/p2p/transports",
	}
	// nodeInternals has the packages that must not even hold a libp2p host.
	nodeInternals = []string{"internal/p2p", "internal/overlay", "internal/feature"}
	// intrusions has the methods that can harm a program's own connections, addresses or dials.
	intrusions = []string{"ClosePeer", "ClearAddrs", "UpdateAddrs", "RemovePeer", "TransportForDialing", "ConnManager"}
)

func reachesIntoHost(d *Folder, n ast.Node) bool {
	isIn := func(dirs []string) bool {
		return slices.ContainsFunc(dirs, func(dir string) bool { return within(d.Path, dir) })
	}
	sel, ok := n.(*ast.SelectorExpr)
	if !ok || isIn(outsideHostRule) {
		return false
	}
	if slices.Contains(intrusions, sel.Sel.Name) {
		return true
	}
	switch of := types.ExprString(sel.X); sel.Sel.Name {
	case "Consent", "Peerstore", "CloseWithError":
		return isIn(nodeInternals)
	case "Host":
		return isIn(nodeInternals) && of == "host"
	case "Swarm":
		return of == "swarm"
	case "Close":
		return isIn(nodeInternals) && isConn(sel.X)
	}
	return false
}

// isConn recognizes a connection by the usual names.
func isConn(e ast.Expr) bool {
	if call, ok := e.(*ast.CallExpr); ok {
		e = call.Fun
	}
	if sel, ok := e.(*ast.SelectorExpr); ok {
		e = sel.Sel
	}
	name, ok := e.(*ast.Ident)
	return ok && slices.Contains([]string{"c", "conn", "Conn"}, name.Name)
}
