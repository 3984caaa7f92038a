// Access to the document. All text goes into it as text, never as markup.

export const element = <T extends HTMLElement>(id: string) => document.getElementById(id) as T;

// setText changes the text of an element only if it differs, so that screen readers do not repeat
// a live region.
export function setText(id: string, text: string) {
  if (element(id).textContent !== text) {
    element(id).textContent = text;
  }
}

// setValue changes the value of a field only if it differs, so that the caret stays in place.
export function setValue(id: string, value: string) {
  if (element<HTMLInputElement>(id).value !== value) {
    element<HTMLInputElement>(id).value = value;
  }
}
