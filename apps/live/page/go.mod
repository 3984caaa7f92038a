module github.com/tapestry-dolr/tapestry/apps/live/page

go 1.27.0

// The module makes the page's script and tries the page in a browser, so that the program has
// neither a bundler nor what drives browsers.
require (
	github.com/chromedp/cdproto v0.162.8
	github.com/chromedp/chromedp v0.25.0
	github.com/evanw/esbuild v0.28.2
)

require (
	github.com/go-json-experiment/json v0.0.0-20260213210345-44df1a37e875 // indirect
	golang.org/x/sys v0.0.0-20220715151400-c0bba94af5f8 // indirect
)
