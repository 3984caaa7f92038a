// Package plot draws the results of simulated runs. It writes a page with figures and pictures that
// needs only a browser, the pictures as SVG files, and the reports as JSON.
//
// Several runs are drawn in the same pictures, each in its own color. The same reports give the
// same files, byte for byte.
package plot
