package workloads

import (
	"bytes"
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pier/internal/oci"
	"pier/test/kit/saved"
)

// withDigests replaces each placeholder such as sha256:aa with a valid digest, and names does the reverse.
var withDigests = strings.NewReplacer(
	"sha256:00", "sha256:"+strings.Repeat("0", 64), "sha256:aa", "sha256:"+strings.Repeat("a", 64),
	"sha256:bb", "sha256:"+strings.Repeat("b", 64), "sha256:cc", "sha256:"+strings.Repeat("c", 64),
).Replace

var pods = withDigests(`{"apiVersion":"v1","kind":"List","metadata":{"resourceVersion":"","continue":""},"items":[
{"kind":"Pod","metadata":{"annotations":{"continue":"x"}},
 "spec":{"initContainers":[{"image":"r.lan:5000/init"}],"containers":[{"image":"nginx:1","ports":[{"port":1e999}]}],
  "volumes":[{"image":{"reference":"r.lan:5000/model:7"}}]},
 "status":{"containerStatuses":[{"image":"sha256:00","imageID":"docker-pullable://r.lan:5000/app@sha256:aa"}]}},
{"kind":"ControllerRevision","data":{"spec":{"template":{"spec":{"containers":[{"image":"q.io/db:2@sha256:bb"}]}}}}}]}`)

// names formats a list as sorted, comma-separated entries, with two digits for each digest.
func names(all List) string {
	var out []string
	for i := range all.Images {
		out = append(out, i.Host+" "+i.Name)
	}
	for id := range all.IDs {
		out = append(out, "ID "+id)
	}
	for name := range all.Invalid {
		out = append(out, "invalid "+name)
	}

	slices.Sort(out)
	return regexp.MustCompile(`(sha256:..)[0-9a-f]{62}`).ReplaceAllString(strings.Join(out, ", "), "$1")
}

func TestReadFindsImagesInJSONAndPlainLists(t *testing.T) {
	const inPods = "docker.io library/nginx:1, " +
		"q.io db:2, q.io db@sha256:bb, r.lan:5000 app@sha256:aa, r.lan:5000 init:latest, r.lan:5000 model:7"
	for input, want := range map[string]string{
		pods: inPods, "\n" + pods + pods: inPods, "": "",

		"r.lan/team/app:1\nteam/hub:1\n3f227cd1404b\n# a comment\nlocalhost/b": "ID 3f227cd1404b, docker.io team/hub:1, " +
			"localhost b:latest, r.lan team/app:1",
		"[::1]:5000/app:1 nginx:1 3f227cd1404b0": "ID 3f227cd1404b0, [::1]:5000 app:1, docker.io library/nginx:1",

		withDigests("docker-pullable://team/hub@sha256:aa\ndocker://sha256:00"): "ID sha256:00, docker.io team/hub@sha256:aa",

		withDigests(`[{"image":"r.lan/app:1"},{"image":"r.lan/App:${TAG}"},{"image":"","imageID":"sha256:00"}]`): "" +
			`ID sha256:00, invalid "r.lan/App:${TAG}", r.lan app:1`,
	} {
		for _, form := range saved.Forms(input) {
			if all, err := Read(bytes.NewReader(form.Data)); err != nil || names(all) != want {
				t.Errorf("Read(%.40q) in the form %s = %s, %v, want %s", input, form.Name, names(all), err, want)
			}
		}
	}
}

// A running container's digest must also count as used in the repository that the pod's spec names. The pod's status
// may name another repository if the machine knows the image under two names.
func TestDigestCountsInTheRequestedRepository(t *testing.T) {
	const input = `{"items":[
{"spec":{"containers":[{"name":"a","env":[{"name":"b"}],"image":"r.lan/prod:1"},{"image":"r.lan/side:1","name":"b"}]},
 "status":{"containerStatuses":[{"imageID":"r.lan/dev@sha256:bb","name":"b"},
  {"name":"a","image":"r.lan/dev:1","imageID":"r.lan/dev@sha256:aa"}]}},
{"spec":{},"status":{"containerStatuses":[{"name":"a","imageID":"r.lan/dev@sha256:cc"}]}}]}`
	const want = "r.lan dev:1, r.lan dev@sha256:aa, r.lan dev@sha256:bb, r.lan dev@sha256:cc, " +
		"r.lan prod:1, r.lan prod@sha256:aa, r.lan side:1, r.lan side@sha256:bb"

	if all, err := Read(strings.NewReader(withDigests(input))); err != nil || names(all) != want {
		t.Errorf("images = %s, %v, want %s", names(all), err, want)
	}
}

func TestWrongListsAreRefused(t *testing.T) {
	var many strings.Builder
	for i := range maxImages + 1 {
		fmt.Fprintf(&many, "r.lan/app:%d\n", i)
	}

	for input, want := range map[string]string{
		strings.Replace(pods, `"continue":""`, `"continue":"abc"`, 1): "first page",
		pods + "error: forbidden":                                     "line 6: invalid character",
		"apiVersion: v1\nitems:\n- image: r.lan/app:1":                `line 1: "apiVersion:" is not an image`,
		"{\n\"a\": 1,\n\n  oops\n}\n\n":                               "line 4: invalid character",
		"[ERROR] no pods":                                             "line 1: invalid character",
		"r.lan/app:1\n\nr.lan/a:1,r.lan/b:1":                          `line 3: "r.lan/a:1,r.lan/b:1" is not an image`,
		"NAME READY\nweb-7d9 1/1":                                     `line 1: "NAME" is not an image`,
		"r.lan/app:1\nconnection refused":                             `line 2: "connection" has neither`,
		"error: you must be logged in":                                `line 1: "error:" is not an image`,
		"r.lan/app  1.2  3f227cd1404b":                                `line 1: "r.lan/app" has neither`,
		"r.lan/app:1\nr.lan/app@sha256:3f22":                          `line 2: "r.lan/app@sha256:3f22" is not an image`,
		"r\x00.\x00l\x00":                                             "line 1: ",
		strings.Repeat("[", 1000):                                     "nested",
		`{"a":"` + strings.Repeat("x", 2*maxToken) + `"}`:             "a JSON value has more than",
		`{"` + strings.Repeat("x", maxKey+1) + `":1}`:                 "a JSON key has more than",
		strings.Repeat("x", 1<<20):                                    "is not an image reference",
		many.String():                                                 "more than 100000 images",
	} {
		if _, err := Read(strings.NewReader(input)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Read(%.40q) = %v, want an error with %q", input, err, want)
		}
	}

	for end := 1; end < len(pods); end++ {
		if _, err := Read(strings.NewReader(pods[:end])); err == nil {
			t.Fatalf("a list that was truncated to %d bytes was accepted, want an error", end)
		}
	}
}

func FuzzRead(f *testing.F) {
	f.Add(pods)
	f.Add(withDigests("r.lan/team/app:1@sha256:aa\nnginx\n[::1]:5000/app:1 3f227cd1404b"))

	f.Fuzz(func(t *testing.T, input string) {
		all, err := Read(strings.NewReader(input))
		if err != nil {
			return
		}

		// The node refuses the whole list unless it can parse every entry.
		var printed strings.Builder
		for i := range all.Images {
			ref, err := oci.ParseReference(i.Host + "/" + i.Name)
			if err != nil || ref.Host != i.Host || (ref.Tag == "") == (ref.Digest == "") {
				t.Errorf("Read(%q) returned the malformed image %q", input, i)
			}
			fmt.Fprintln(&printed, ref)
		}

		again, err := Read(strings.NewReader(printed.String()))
		if err != nil || !maps.Equal(again.Images, all.Images) {
			t.Errorf("the images of %q were read back as %s, %v, want %s", input, names(again), err, names(all))
		}
	})
}

func TestClusterReadListsAllWorkloadsOrFails(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token, kind := r.Header.Get("Authorization"), filepath.Base(r.URL.Path)
		switch {
		case token != "Bearer all" && (token != "Bearer pods" || kind != "pods"):
			w.WriteHeader(http.StatusForbidden)
		case kind == "pods" && r.URL.Query().Get("continue") == "":
			_, _ = io.WriteString(w, `{"metadata":{"continue":"a+b"},"items":[{"image":"r.lan/first:1"}]}`)
		default:
			suffix := strings.ReplaceAll(r.URL.Query().Get("continue"), "+", "-plus-")
			_, _ = fmt.Fprintf(w, `{"items":[{"image":"r.lan/%s:1%s"}]}`, kind, suffix)
		}
	}))
	defer server.Close()

	c := Cluster{AccountDir: t.TempDir()}
	c.Host, c.Port, _ = net.SplitHostPort(server.Listener.Addr().String())
	write := func(name string, content []byte) {
		if err := os.WriteFile(filepath.Join(c.AccountDir, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("ca.crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))

	write("token", []byte("all\n"))
	want := "r.lan controllerrevisions:1, r.lan cronjobs:1, r.lan first:1, r.lan jobs:1, " +
		"r.lan pods:1a-plus-b, r.lan replicasets:1"
	if all, err := c.Read(t.Context()); err != nil || names(all) != want {
		t.Errorf("the cluster's images = %s, %v, want %s", names(all), err, want)
	}

	write("token", []byte("pods"))
	if all, err := c.Read(t.Context()); names(all) != "" || !strings.Contains(fmt.Sprint(err), "ClusterRole") {
		t.Errorf("Read with permission to list only pods = %s, %v, want only an error about the ClusterRole", names(all), err)
	}
}
