// Package contract tests that a node and its HTTP service behave like other libp2p routers, also
// when go-libp2p-routing-helpers composes them. The main module does not require that library.
package contract
