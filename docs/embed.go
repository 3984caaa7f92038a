// Package docs embeds the project's documentation in the binary, so that the demo always has files
// to publish.
//
// It imports nothing from this module. The demo of cmd/tapestry imports it.
package docs

import "embed"

// Files contains the Markdown documents.
//
//go:embed *.md */*.md
var Files embed.FS
