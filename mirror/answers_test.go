package mirror

import (
	"fmt"
	"os"
	"testing"
	"time"
)

// The oldest answers go when there are too many. The last ones stay, also after a restart.
func TestAnswersNeedNoMoreThanTheirShareOfTheDisk(t *testing.T) {
	const most = 20 * diskBlock
	folder := t.TempDir()
	a, err := openAnswers(folder, time.Hour, most)
	if err != nil {
		t.Fatal(err)
	}
	ask := func(i int) question { return question{method: "GET", at: fmt.Sprint("https://origin/", i)} }
	for i := range 100 {
		if err := a.note(ask(i), answer{Status: i}); err != nil {
			t.Fatal(err)
		}
		if a.bytes > most {
			t.Fatalf("%d bytes after %d answers", a.bytes, i+1)
		}
	}
	if a, err = openAnswers(folder, time.Hour, most); err != nil {
		t.Fatal(err)
	}
	if _, _, ok := a.find(ask(0)); ok {
		t.Error("the first answer is still here")
	}
	if said, _, ok := a.find(ask(99)); !ok || said.Status != 99 {
		t.Errorf("the last answer: %v, %v", said, ok)
	}
}

// A full disk must not cost the answer of before.
func TestAnAnswerOutlivesOneThatCannotBeWritten(t *testing.T) {
	a, err := openAnswers(t.TempDir(), time.Hour, 20*diskBlock)
	if err != nil {
		t.Fatal(err)
	}
	q := question{method: "GET", at: "https://origin/"}
	if err := a.note(q, answer{Status: 1}); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("/dev/full", a.path(q)+".new"); err != nil {
		t.Fatal(err)
	}
	if err := a.note(q, answer{Status: 2}); err == nil {
		t.Error("it was written to a full disk")
	}
	if said, _, ok := a.find(q); !ok || said.Status != 1 {
		t.Errorf("%v, %v", said, ok)
	}
}
