package workloads

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"

	"pier/internal/oci"
	"pier/internal/textfile"
)

// maxPlainList limits the size in bytes of a list that isn't JSON.
const maxPlainList = 64 << 20

const wantedForms = "want one image on each line, or the output of `kubectl get -o json`"

// Read returns the images that standard input mentions. The input is either Kubernetes objects as JSON, or a plain list
// of image references. In JSON, Read collects every "image", "imageID" and "imageRef" value, so any kind of object
// works.
//
// Read fails if a plain list contains anything but references and image IDs, if JSON is malformed or incomplete, and if
// there are more than 100,000 images.
func Read(stdin io.Reader) (List, error) {
	input := bufio.NewReader(textfile.NewReader(stdin))
	start, err := input.Peek(input.Size())
	if err != nil && err != io.EOF {
		return List{}, fmt.Errorf("read the list of images: %w", err)
	}

	list := newList()
	if !looksLikeJSON(start) {
		return list, list.readPlain(input)
	}

	continueToken, err := list.readJSON(textfile.StandardInput, input)
	if err != nil {
		return List{}, err
	}
	if continueToken != "" {
		return List{}, errors.New(
			"the list is only the first page of a longer one; let `kubectl get -o json` fetch all pages")
	}

	return list, nil
}

// looksLikeJSON reports whether data begins like a JSON object or array. A reference with an IPv6 host also begins with
// a bracket.
func looksLikeJSON(data []byte) bool {
	for word := range strings.FieldsSeq(string(data)) {
		_, err := oci.ParseReference(word)
		return err != nil && (word[0] == '{' || word[0] == '[')
	}
	return false
}

// readPlain adds the images in a list of references that are separated by white space.
func (l List) readPlain(r io.Reader) error {
	file, err := textfile.ReadFrom(textfile.StandardInput, r, maxPlainList)
	if err != nil {
		return err
	}

	for entry, err := range file.Entries() {
		if err != nil {
			return err
		}
		if err := l.addLine(entry.Text); err != nil {
			return file.Errorf(entry.Line, "%w", err)
		}
	}
	return nil
}

// addLine adds the references on one line. Any word in lower case is a valid name on Docker Hub, so a name without a
// tag or a digest must have the line to itself. That tells a list from a sentence and from a table.
func (l List) addLine(line string) error {
	for word := range strings.FieldsSeq(line) {
		if err := l.add(word); err != nil {
			return fmt.Errorf("%.200q is not an image reference; %s", word, wantedForms)
		}

		ref := oci.SplitReference(withoutRuntime(word))
		isBareName := ref.Tag == "" && ref.Digest == "" && !imageID.MatchString(ref.Path)
		if isBareName && word != line {
			return fmt.Errorf("%.200q has neither a tag nor a digest, and may be part of a message or a table; %s",
				word, wantedForms)
		}

		if err := l.checkSize(); err != nil {
			return err
		}
	}
	return nil
}
