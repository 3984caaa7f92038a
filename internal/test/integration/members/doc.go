// Package members tests how the nodes of whole overlays join, are admitted and removed, and find
// each other again after restarts, moves and outages.
package members
