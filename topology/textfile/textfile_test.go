package textfile

import "testing"

func TestByteOrderMarkSelectsTheEncoding(t *testing.T) {
	for content, want := range map[string]string{
		"":                            "",
		"a":                           "a",
		"Kö\r\n":                      "Kö\r\n",
		"\xef\xbb\xbfKö":              "Kö",
		"\xff\xfeK\x00\xf6\x00":       "Kö",
		"\xfe\xff\x00K\x00\xf6":       "Kö",
		"K\xf6, which is not UTF-8\n": "K\xf6, which is not UTF-8\n",
	} {
		if got := Decode(content); got != want {
			t.Errorf("Decode(%q) = %q, want %q", content, got, want)
		}
	}
}
