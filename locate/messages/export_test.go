package messages

// Outstanding returns the numbers of running sends and of messages that the application is
// handling.
func (c *Carrier) Outstanding() (sends, inbound int) { return len(c.sends), len(c.inbound) }
