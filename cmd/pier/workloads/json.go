package workloads

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"pier/internal/oci"
	"pier/internal/textfile"
)

const (
	// maxDepth limits how deeply JSON objects and arrays may be nested.
	maxDepth = 200
	// maxKey limits the length in bytes of a JSON key, because the decoder keeps one for each level of nesting.
	maxKey = 64 << 10
	// maxToken limits the size in bytes of one JSON token. Kubernetes doesn't store objects larger than this.
	maxToken = 4 << 20
)

// jsonReader collects images from JSON. It streams the input token by token, because the pod list of a large cluster
// can be hundreds of megabytes long.
type jsonReader struct {
	list    List
	input   *io.LimitedReader
	decoder *json.Decoder
	// continueToken is the list's metadata.continue field, which Kubernetes sets if there is another page.
	continueToken string
	// requested maps the names of the current pod's containers to the images in its specification.
	requested map[string]oci.Reference
}

// readJSON adds the images in a sequence of one or more JSON values, which error messages call name. If the input is a
// page of a longer list, it returns the token with which to request the next page.
func (l List) readJSON(name string, r io.Reader) (continueToken string, err error) {
	var lineEnds lineCounter
	j := jsonReader{
		list:      l,
		input:     &io.LimitedReader{R: io.TeeReader(r, &lineEnds)},
		requested: map[string]oci.Reference{},
	}
	j.decoder = json.NewDecoder(j.input)
	j.decoder.UseNumber()

	err = j.readAll()
	if err == nil {
		return j.continueToken, nil
	}
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		err = errors.New("the JSON of the list is incomplete")
	}

	// The decoder has read ahead, and has stopped at the end of the last valid token.
	ahead, _ := io.ReadAll(j.decoder.Buffered())
	ahead = bytes.TrimLeft(ahead, " \t\r\n,:")
	line := 1 + int(lineEnds) - bytes.Count(ahead, []byte{'\n'})

	return "", textfile.File{Name: name}.Errorf(line, "%w", err)
}

// lineCounter counts the line ends that are written to it.
type lineCounter int

func (c *lineCounter) Write(p []byte) (int, error) {
	*c += lineCounter(bytes.Count(p, []byte{'\n'}))
	return len(p), nil
}

// readAll reads top-level values until the input ends. It returns io.EOF or io.ErrUnexpectedEOF if the input is empty
// or ends inside a value.
func (j *jsonReader) readAll() error {
	for count := 0; ; count++ {
		first, err := j.readToken()
		if err == io.EOF && count > 0 {
			return nil
		}
		if err != nil {
			return err
		}

		if err := j.readValue(first, "", "", 0); err != nil {
			return err
		}
	}
}

// readToken returns the next JSON token. It fails if that takes more than maxToken bytes of input.
func (j *jsonReader) readToken() (json.Token, error) {
	j.input.N = maxToken

	token, err := j.decoder.Token()
	if err != nil && j.input.N == 0 {
		return nil, fmt.Errorf("a JSON value has more than %d bytes", maxToken)
	}

	return token, err
}

// readValue reads a JSON value whose first token has already been consumed. key is the value's own key, and parentKey
// is the key of the object that contains it.
func (j *jsonReader) readValue(first json.Token, parentKey, key string, depth int) error {
	switch token := first.(type) {
	case string:
		isImageVolume := parentKey == "image" && key == "reference"
		if isImageVolume {
			return j.add(token)
		}

		isContinueToken := depth == 2 && parentKey == "metadata" && key == "continue"
		if isContinueToken && token != "" {
			j.continueToken = token
		}

	case json.Delim:
		if depth == maxDepth {
			return fmt.Errorf("the JSON is nested more than %d levels deep", maxDepth)
		}
		return j.readElements(token == '{', key, depth+1)
	}

	return nil
}

// readElements reads the contents of an object or an array, up to and including the closing delimiter.
func (j *jsonReader) readElements(isObject bool, parentKey string, depth int) error {
	if parentKey == "spec" {
		clear(j.requested)
	}

	container := map[string]string{}
	for {
		token, err := j.readToken()
		if err != nil {
			return err
		}
		if token == json.Delim('}') || token == json.Delim(']') {
			id := cmp.Or(container["imageID"], container["imageRef"])
			return j.addContainer(container["name"], container["image"], id)
		}

		key := ""
		if isObject {
			key, _ = token.(string)
			if len(key) > maxKey {
				return fmt.Errorf("a JSON key has more than %d bytes", maxKey)
			}

			token, err = j.readToken()
			if err != nil {
				return err
			}
		}

		switch key {
		case "name", "image", "imageID", "imageRef":
			container[key], _ = token.(string)
		}

		if err := j.readValue(token, parentKey, key, depth); err != nil {
			return err
		}
	}
}

// addContainer adds the images of an object, which may be a container's specification or its status.
//
// The digest in a status also counts for the repository in the specification, which Kubernetes lists first. The status
// alone isn't enough, because it may name any repository from which the machine has that image.
func (j *jsonReader) addContainer(name, image, id string) error {
	digest := oci.SplitReference(id).Digest
	if digest != "" && imageID.MatchString(image) {
		image = "" // The runtime has no tag for the image, but the digest identifies it, so the ID needs no warning.
	}
	if err := cmp.Or(j.add(image), j.add(id)); err != nil {
		return err
	}

	if requested, ok := j.requested[name]; ok && digest != "" {
		requested.Digest = digest
		return j.add(requested.String())
	}

	if name == "" || image == "" || imageID.MatchString(image) {
		return nil
	}
	if ref, err := oci.ParseReference(image); err == nil {
		j.requested[name] = ref
	}
	return nil
}

// add adds an image, unless its name is empty. Kubernetes accepts any text as a name, and one team's mistake must not
// block the report of a whole cluster, so an invalid name is only recorded.
func (j *jsonReader) add(image string) error {
	if image == "" {
		return nil
	}

	if err := j.list.add(image); err != nil {
		j.list.Invalid[fmt.Sprintf("%.200q", image)] = true
	}
	return j.list.checkSize()
}
