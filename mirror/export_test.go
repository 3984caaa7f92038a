package mirror

// PauseHashing takes all hashing slots until resume is called.
func (m *Mirror) PauseHashing() (resume func()) {
	for range maxHashing {
		m.verifier.slots <- struct{}{}
	}
	return func() {
		for range maxHashing {
			<-m.verifier.slots
		}
	}
}

// VerifiedFiles returns the number of files with a running or finished verification.
func (m *Mirror) VerifiedFiles() int { return m.verifier.latest.Len() }
