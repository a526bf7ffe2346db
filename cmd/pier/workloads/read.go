package workloads

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode"
)

const (
	// maxImages limits the number of images in a list, across all registries.
	maxImages = 100_000
	// maxName limits the length in bytes of an image reference, including its host, tag and digest.
	maxName = 600
	// maxDepth limits how deeply JSON objects and arrays may be nested.
	maxDepth = 200
	// maxKey limits the length in bytes of a JSON key, because the decoder keeps one for each level of nesting.
	maxKey = 64 << 10
	// maxToken limits the size in bytes of one JSON token. Kubernetes doesn't store objects larger than this.
	maxToken = 4 << 20
)

// DefaultHost is the registry of a reference that names none.
const DefaultHost = "docker.io"

// imageID matches the ID that a runtime shows for an image without a name.
var imageID = regexp.MustCompile(`^(sha256:[0-9a-f]+|[0-9a-f]{12}|[0-9a-f]{64})$`)

// Image identifies an image in a registry, either by tag or by digest.
type Image struct {
	Host string // the registry, as HOST or HOST:PORT
	Name string // REPOSITORY:TAG or REPOSITORY@DIGEST
}

// Images is a set of images.
type Images map[Image]bool

// add parses a reference such as registry.lan/team/app:1@sha256:…, and adds one entry for its tag and one for its
// digest. A reference without a host refers to Docker Hub. Bare image IDs are ignored.
func (images Images) add(reference string) error {
	// The Docker runtime reports images as docker-pullable://NAME@DIGEST.
	if _, rest, ok := strings.Cut(reference, "://"); ok {
		reference = rest
	}

	if reference == "" || imageID.MatchString(reference) {
		return nil
	}

	host, path, hasSlash := strings.Cut(reference, "/")
	hasHost := hasSlash && (strings.ContainsAny(host, ".:") || host == "localhost")
	if !hasHost {
		host = DefaultHost
		path = reference
	}
	if !hasSlash {
		path = "library/" + path
	}
	if len(host+"/"+path) > maxName {
		return nil
	}

	name, digest, hasDigest := strings.Cut(path, "@")
	repo, _, hasTag := strings.Cut(name, ":")
	if hasDigest {
		images[Image{host, repo + "@" + digest}] = true
	}
	if hasTag {
		images[Image{host, name}] = true
	}
	if !hasTag && !hasDigest {
		images[Image{host, name + ":latest"}] = true
	}

	if len(images) > maxImages {
		return fmt.Errorf("the list has more than %d images", maxImages)
	}

	return nil
}

// Read returns the images that r mentions. The input is either Kubernetes objects as JSON, or image references
// separated by white space. In JSON, Read collects every "image" and "imageID" value, so any kind of object works.
//
// Read fails if the input is malformed, is incomplete, or has more than 100,000 images.
func Read(r io.Reader) (Images, error) {
	input := bufio.NewReader(r)
	start, err := input.Peek(input.Size())
	if err != nil && err != io.EOF {
		return nil, fmt.Errorf("read the list of images: %w", err)
	}

	images := Images{}
	if !looksLikeJSON(start) {
		return images, images.readWords(input)
	}

	continueToken, err := images.readJSON(input)
	if err != nil {
		return images, err
	}
	if continueToken != "" {
		return images, errors.New(
			"the list is only the first page of a longer one; let `kubectl get -o json` fetch all pages")
	}

	return images, nil
}

// looksLikeJSON reports whether data begins like a JSON object or array.
func looksLikeJSON(data []byte) bool {
	data = bytes.TrimLeftFunc(data, unicode.IsSpace)
	return len(data) > 0 && (data[0] == '{' || data[0] == '[')
}

// readWords adds the images in a list of references that are separated by white space.
func (images Images) readWords(r io.Reader) error {
	words := bufio.NewScanner(r)
	words.Split(bufio.ScanWords)

	for words.Scan() {
		word := words.Text()
		if strings.HasSuffix(word, ":") || strings.ContainsAny(word, `{}"`) {
			return errors.New(
				"want image references, or the output of `kubectl get -o json`; " +
					"the input looks like YAML or an error message")
		}

		if err := images.add(word); err != nil {
			return err
		}
	}
	if err := words.Err(); err != nil {
		return fmt.Errorf("read the list of images: %w", err)
	}

	return nil
}

// jsonReader collects images from JSON. It streams the input token by token, because the pod list of a large cluster
// can be hundreds of megabytes long.
type jsonReader struct {
	images  Images
	input   *io.LimitedReader
	decoder *json.Decoder
	// continueToken is the list's metadata.continue field, which Kubernetes sets if there is another page.
	continueToken string
	// requested maps the names of the current pod's containers to the images in its specification.
	requested map[string]string
}

// readJSON adds the images in a sequence of one or more JSON values. If the input is a page of a longer list, it
// returns the token with which to request the next page.
func (images Images) readJSON(r io.Reader) (continueToken string, err error) {
	j := jsonReader{images: images, input: &io.LimitedReader{R: r}, requested: map[string]string{}}
	j.decoder = json.NewDecoder(j.input)
	j.decoder.UseNumber()

	err = j.readAll()
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		return "", errors.New("the JSON of the list is incomplete")
	}
	if err != nil {
		return "", fmt.Errorf("read the list of images: %w", err)
	}

	return j.continueToken, nil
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
		if key == "image" || key == "imageID" || isImageVolume {
			return j.images.add(token)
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
			return j.addContainer(container["name"], container["image"], container["imageID"])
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

		if key == "name" || key == "image" || key == "imageID" {
			container[key], _ = token.(string)
		}

		if err := j.readValue(token, parentKey, key, depth); err != nil {
			return err
		}
	}
}

// addContainer adds the digest in a container's status to the repository in its specification, which Kubernetes lists
// first. The status alone isn't enough, because it may name any repository from which the machine has that image.
func (j *jsonReader) addContainer(name, image, id string) error {
	_, digest, hasDigest := strings.Cut(id, "@")
	if hasDigest && j.requested[name] != "" {
		return j.images.add(j.requested[name] + "@" + digest)
	}

	if name != "" && image != "" {
		j.requested[name], _, _ = strings.Cut(image, "@")
	}

	return nil
}
