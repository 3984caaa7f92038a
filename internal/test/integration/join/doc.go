// Package join tests how nodes join and rejoin whole overlays: simultaneous starts, outages, client
// mode and admission.
package join
