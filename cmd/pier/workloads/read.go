package workloads

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode"
)

const (
	maxImages = 100_000 // of all registries
	maxName   = 600     // bytes of a host, a repository, a tag and a digest
	maxDepth  = 200
	maxToken  = 4 << 20 // Kubernetes stores no larger object
)

// Image is a tag or a digest in a repository of a registry.
type Image struct {
	Host string // with its port
	Name string // REPOSITORY:TAG or REPOSITORY@DIGEST
}

// Images is a set of images.
type Images map[Image]bool

// add adds the tag and the digest of a name such as registry.lan/team/app:1@sha256:…. It ignores names without a host,
// which are those of Docker Hub, and the bare IDs of images.
func (all Images) add(text string) error {
	if _, rest, ok := strings.Cut(text, "://"); ok { // Docker's runtime reports docker-pullable://NAME@DIGEST
		text = rest
	}
	host, path, ok := strings.Cut(text, "/")
	if !ok || !strings.ContainsAny(host, ".:") && host != "localhost" || len(text) > maxName {
		return nil
	}
	name, digest, hasDigest := strings.Cut(path, "@")
	repo, _, hasTag := strings.Cut(name, ":")
	if hasDigest {
		all[Image{host, repo + "@" + digest}] = true
	}
	if hasTag {
		all[Image{host, name}] = true
	} else if !hasDigest {
		all[Image{host, name + ":latest"}] = true
	}
	if len(all) > maxImages {
		return fmt.Errorf("the list has more than %d images", maxImages)
	}
	return nil
}

// Read returns the images in JSON of Kubernetes, or in a text with names that white space separates. In JSON it takes
// every value of the keys image and imageID, so it needs to know no kind of object.
func Read(r io.Reader) (Images, error) {
	all, in := Images{}, bufio.NewReader(r)
	start, err := in.Peek(in.Size())
	if err != nil && err != io.EOF {
		return nil, fmt.Errorf("read the list: %w", err)
	}
	if start = bytes.TrimLeftFunc(start, unicode.IsSpace); len(start) == 0 || start[0] != '{' && start[0] != '[' {
		return all, all.readWords(in)
	}
	next, err := all.readJSON(in)
	if err == nil && next != "" {
		err = errors.New("the list is only the first page of a longer one; let `kubectl get -o json` fetch all pages")
	}
	return all, err
}

func (all Images) readWords(r io.Reader) error {
	words := bufio.NewScanner(r)
	words.Split(bufio.ScanWords)
	for words.Scan() {
		word := words.Text()
		if strings.HasSuffix(word, ":") || strings.ContainsAny(word, `{}"`) {
			return errors.New("want names of images, or the output of `kubectl get -o json`; this looks like YAML or a message")
		}
		if err := all.add(word); err != nil {
			return err
		}
	}
	if err := words.Err(); err != nil {
		return fmt.Errorf("read the list: %w", err)
	}
	return nil
}

// jsonReader reads JSON token by token, since the pods of a large cluster take hundreds of megabytes.
type jsonReader struct {
	all     Images
	input   *io.LimitedReader
	decoder *json.Decoder
	next    string // the token for the next page
}

// readJSON adds the images in one or more JSON values. If a list has further pages, it returns the token for the next.
func (all Images) readJSON(r io.Reader) (next string, err error) {
	j := jsonReader{all: all, input: &io.LimitedReader{R: r}}
	j.decoder = json.NewDecoder(j.input)
	j.decoder.UseNumber()
	for values := 0; ; values++ {
		first, err := j.token()
		if err == io.EOF && values > 0 {
			return j.next, nil
		}
		if err == nil {
			err = j.value(first, "", "", 0)
		}
		if err == io.EOF || err == io.ErrUnexpectedEOF {
			return "", errors.New("the JSON of the list is incomplete")
		}
		if err != nil {
			return "", fmt.Errorf("read the list: %w", err)
		}
	}
}

func (j *jsonReader) token() (json.Token, error) {
	j.input.N = maxToken
	t, err := j.decoder.Token()
	if err != nil && j.input.N == 0 {
		err = fmt.Errorf("a value has more than %d bytes", maxToken)
	}
	return t, err
}

// value reads the value that begins with the token first. It has the key key, in an object with the key parent.
func (j *jsonReader) value(first json.Token, parent, key string, depth int) error {
	switch t := first.(type) {
	case string:
		if key == "image" || key == "imageID" || parent == "image" && key == "reference" { // the last is a volume
			return j.all.add(t)
		}
		if depth == 2 && parent == "metadata" && key == "continue" && t != "" {
			j.next = t
		}
	case json.Delim:
		if depth == maxDepth {
			return fmt.Errorf("it is nested more than %d times", maxDepth)
		}
		return j.elements(t == '{', key, depth+1)
	}
	return nil
}

// elements reads the rest of an object or an array.
func (j *jsonReader) elements(isObject bool, parent string, depth int) error {
	for {
		t, err := j.token()
		if err != nil || t == json.Delim('}') || t == json.Delim(']') {
			return err
		}
		key := ""
		if isObject {
			key, _ = t.(string)
			if len(key) > maxName { // each level holds its key
				key = ""
			}
			if t, err = j.token(); err != nil {
				return err
			}
		}
		if err := j.value(t, parent, key, depth); err != nil {
			return err
		}
	}
}
