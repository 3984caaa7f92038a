// Package hostile simulates colluding malicious nodes. They know each other and run the real
// protocol, but their incoming and outgoing messages are dropped, altered or forged.
//
// A Band is the set of malicious nodes. Hear intercepts the messages that they receive, and Say
// the messages that they send. Kinds selects the attacks.
package hostile
