package api

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"testing/fstest"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/images/transfer"
	"pier/internal/oci"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/upstream"
)

// action is something that the user tries. It returns nil only if it has had its effect. The names of actions end in
// "In" if content goes from the other repository to the one with the rule, and in "Out" for the opposite direction.
type action func(*trial) error

// send is like harness.Client.Want, but also records the response, so that runWithRule can check that a refused request
// revealed no part of the image.
func (tr *trial) send(
	c *harness.Client, status int, method, target string, body []byte, header ...string,
) ([]byte, *http.Response, error) {
	data, response, err := c.Want(status, method, target, body, header...)
	if response != nil {
		tr.received = append(tr.received, digestHeader(response.Header.Get("Docker-Content-Digest"))...)
		tr.received = append(tr.received, data...)
	}
	return data, response, err
}

func digestHeader(value string) []byte { return []byte("Docker-Content-Digest: " + value) }

// checkImage returns an error unless d is the digest of the image.
func (tr *trial) checkImage(d digest.Digest) error {
	switch d {
	case tr.image.Digest:
		return nil
	case tr.old.Digest:
		return errors.New("the tag has the old image")
	}
	return fmt.Errorf("the tag has the unexpected digest %q", d)
}

// checkTagged returns the error of a change. If the change has succeeded, it checks that the tag points at the image.
func (tr *trial) checkTagged(changeErr error) error {
	if changeErr != nil {
		return changeErr
	}

	d, err := tr.node.State().ResolveTag(oci.Repo(tr.repo), tag)
	if err != nil {
		return err
	}
	return tr.checkImage(d)
}

// checkTagGone returns the error of a change. If the change has succeeded, it checks that the tag no longer exists.
func (tr *trial) checkTagGone(changeErr error) error {
	if changeErr != nil {
		return changeErr
	}

	if _, err := tr.node.State().ResolveTag(oci.Repo(tr.repo), tag); err == nil {
		return errors.New("the tag still exists")
	}
	return nil
}

// These actions use the registry API.

func (tr *trial) manifestPath(reference string) string {
	return "/v2/" + tr.requested + "/manifests/" + reference
}

func pushImage(tr *trial) error { return tr.checkTagged(tr.registry.Push(tr.image)) }

func pushManifest(tr *trial) error {
	_, _, err := tr.send(tr.registry, http.StatusCreated, http.MethodPut, tr.manifestPath(tag), tr.image.Manifest,
		"Content-Type", v1.MediaTypeImageManifest)
	return tr.checkTagged(err)
}

// report returns a clean scan report for the trial's image. Every call returns the same report.
func (tr *trial) report() harness.Image {
	const document = `{"matches":[],"descriptor":{"name":"grype"}}`
	return harness.NewAttachment(tr.image, "application/vnd.grype.report+json", []byte(document))
}

func attachReport(tr *trial) error   { return tr.registry.Push(tr.report()) }
func attachManifest(tr *trial) error { return tr.putReport(tr.report().Digest.String()) }
func attachWithTag(tr *trial) error {
	return tr.putReport("sha256-" + tr.image.Digest.Encoded() + ".att")
}

// putReport pushes the report's manifest without its blobs.
func (tr *trial) putReport(reference string) error {
	report := withRepoAndTag(tr.report(), tr.repo, reference)
	report.Blobs = nil
	return tr.registry.Push(report)
}

func mountIn(tr *trial) error  { return tr.mountLayer(tr.other, tr.repo) }
func mountOut(tr *trial) error { return tr.mountLayer(tr.repo, tr.other) }

// mountLayer mounts the image's layer from one repository into another. It returns a "202 Accepted" error if Pier asks
// for an upload instead, as it does for an unknown blob.
func (tr *trial) mountLayer(from, to string) error {
	layer := digest.FromBytes(tr.layer())
	target := fmt.Sprintf("/v2/%s/blobs/uploads/?from=%s&mount=%s", to, from, layer)
	if _, _, err := tr.send(tr.registry, http.StatusCreated, http.MethodPost, target, nil); err != nil {
		return err
	}

	_, err := tr.node.State().Blob(oci.Repo(to), layer)
	return err
}

func headTag(tr *trial) error    { return tr.pullManifest(http.MethodHead, tag) }
func getTag(tr *trial) error     { return tr.pullManifest(http.MethodGet, tag) }
func headDigest(tr *trial) error { return tr.pullManifest(http.MethodHead, tr.image.Digest.String()) }
func getDigest(tr *trial) error  { return tr.pullManifest(http.MethodGet, tr.image.Digest.String()) }

func getAtMirrorPort(tr *trial) error {
	useMirrorPort(tr)
	return getTag(tr)
}

func (tr *trial) pullManifest(method, reference string) error {
	_, response, err := tr.send(tr.registry, http.StatusOK, method, tr.manifestPath(reference), nil)
	if err != nil {
		return err
	}

	if err := tr.checkImage(digest.Digest(response.Header.Get("Docker-Content-Digest"))); err != nil {
		return fmt.Errorf("%w, with the warnings %q", err, response.Header.Values("Warning"))
	}
	return nil
}

func (tr *trial) layerPath() string {
	return "/v2/" + tr.requested + "/blobs/" + digest.FromBytes(tr.layer()).String()
}

func headLayer(tr *trial) error {
	_, _, err := tr.send(tr.registry, http.StatusOK, http.MethodHead, tr.layerPath(), nil)
	return err
}

func getLayer(tr *trial) error { return tr.downloadLayer(tr.registry, tr.layerPath()) }

func (tr *trial) downloadLayer(c *harness.Client, target string, header ...string) error {
	body, _, err := tr.send(c, http.StatusOK, http.MethodGet, target, nil, header...)
	if err != nil {
		return err
	}

	if !bytes.Equal(body, tr.layer()) {
		return errors.New("the response isn't the layer")
	}
	return nil
}

// pullAfter returns an action that makes a change and then pulls the tag, to check that the rule under test still
// applies after the change.
func pullAfter(change action) action {
	return func(tr *trial) error {
		tr.must(change(tr))
		return getTag(tr)
	}
}

// These actions use the admin API.

func listTags(tr *trial) error {
	tags, err := tr.api.Tags(tr.T.Context(), tr.repo)
	if err != nil {
		return err
	}

	for _, listed := range tags {
		if listed.Name == tag {
			return tr.checkImage(listed.Digest)
		}
	}
	return errors.New("the list lacks the tag")
}

// setTag points the tag at the trial's image through the admin API, which restores the image if it is in the trash.
func setTag(tr *trial) error {
	return tr.checkTagged(client.SetTags.Run(tr.T.Context(), tr.api, client.SetTagsRequest{
		Repository: tr.repo,
		Digest:     tr.image.Digest.String(),
		Tags:       []string{tag},
		Replace:    true,
	}))
}

func deleteTag(tr *trial) error {
	request := client.DeleteRequest{Repository: tr.repo, Tags: []client.TagAt{{Tag: tag}}}
	return tr.checkTagGone(client.DeleteImages.Run(tr.T.Context(), tr.api, request))
}

func renameIn(tr *trial) error   { return tr.move(client.RenameRepository, tr.other, tr.repo) }
func renameOut(tr *trial) error  { return tr.move(client.RenameRepository, tr.repo, tr.other) }
func restoreIn(tr *trial) error  { return tr.move(client.RestoreRepository, tr.other, tr.repo) }
func restoreOut(tr *trial) error { return tr.move(client.RestoreRepository, tr.repo, tr.other) }

func (tr *trial) move(call client.Call[client.RepositoryRequest, client.RuleChange], from, to string) error {
	if err := call.Run(tr.T.Context(), tr.api, client.RepositoryRequest{Repository: from, To: to}); err != nil {
		return err
	}

	_, err := tr.node.State().ResolveTag(oci.Repo(to), tag)
	return err
}

// renameOutThenPull renames the repository, and pulls the tag from the old name. Only the pull should be refused, so it
// takes a new baseline snapshot after the rename.
func renameOutThenPull(tr *trial) error {
	tr.must(renameOut(tr))
	tr.before = tr.snapshot()
	return getTag(tr)
}

func syncUpstream(tr *trial) error { return tr.checkTagged(tr.sync(tr.operator)) }
func syncAsUser(tr *trial) error   { return tr.checkTagged(tr.sync(tr.api)) }

// sync schedules a sync of the repository, and waits for the end of its first run.
func (tr *trial) sync(caller *client.Client) error {
	request := client.UpstreamRequest{Name: hubName, Settings: client.UpstreamSettings{"ahead": tr.remote}}
	if err := client.SetUpstream.Run(tr.T.Context(), caller, request); err != nil {
		return err
	}

	var run *client.Pass
	tr.Eventually("the sync run has ended", func() bool {
		waitForCacheExpiry()
		status, err := client.GetUpstream.Do(tr.T.Context(), tr.operator, client.NameRequest{Name: hubName})
		tr.must(err)

		run = status.LastPass
		return run != nil && !status.Due
	})

	if !run.Complete() {
		return fmt.Errorf("the sync run is incomplete: %+v", *run)
	}
	return nil
}

// These actions use the web UI.

func downloadFile(tr *trial) error {
	target := fmt.Sprintf("/-/file/%s@%s?layer=0", tr.repo, tr.image.Digest)
	return tr.downloadLayer(tr.node.Client, target, "Cookie", tr.logIn())
}

func setTagByForm(tr *trial) error {
	form := url.Values{"repository": {tr.repo}, "tag": {tag}, "digest": {tr.image.Digest.String()}, "replace": {"yes"}}
	_, err := tr.submit("/-/tag/set", form, tr.logIn())
	return tr.checkTagged(err)
}

func deleteTagByForm(tr *trial) error {
	_, err := tr.submit("/-/tag/delete", url.Values{"repository": {tr.repo}, "tag": {tag}}, tr.logIn())
	return tr.checkTagGone(err)
}

// logIn returns the Cookie header for a new session of the user.
func (tr *trial) logIn() string {
	response, err := tr.submit("/-/login", url.Values{"name": {tr.login.Robot}, "password": {tr.login.Token}}, "")
	tr.must(err)

	cookie, err := http.ParseSetCookie(response.Header.Get("Set-Cookie"))
	tr.must(err)
	return cookie.Name + "=" + cookie.Value
}

func (tr *trial) submit(target string, form url.Values, cookie string) (*http.Response, error) {
	browser := tr.node.Over(tr.toMainPort)
	_, response, err := tr.send(browser, http.StatusSeeOther, http.MethodPost, target, []byte(form.Encode()),
		"Content-Type", "application/x-www-form-urlencoded", "Cookie", cookie)
	return response, err
}

// These actions make the same calls as `pier import`, `pier export` and `pier backup restore`.

func importLayout(tr *trial) error {
	source, err := transfer.Open(tr.T.Context(), tr.writeLayout(), transfer.OpenOptions{})
	tr.must(err)
	defer func() { tr.must(source.Close()) }()

	var options transfer.ImportOptions
	options.As = tr.repo
	options.Replace = true

	result, err := transfer.Import(tr.T.Context(), source, tr.api, options)
	return tr.checkTagged(withFailures(err, result))
}

// writeLayout writes the image as an OCI layout, and returns the directory.
func (tr *trial) writeLayout() string {
	entry := image.Describe(v1.MediaTypeImageManifest, tr.image.Manifest)
	entry.Annotations = map[string]string{v1.AnnotationRefName: tag}

	files := fstest.MapFS{
		"oci-layout": {Data: []byte(`{"imageLayoutVersion":"1.0.0"}`)},
		"index.json": {Data: image.Index{Manifests: []v1.Descriptor{entry}}.Build().Body},
	}
	files["blobs/sha256/"+entry.Digest.Encoded()] = &fstest.MapFile{Data: tr.image.Manifest}
	for d, blob := range tr.image.Blobs {
		files["blobs/sha256/"+d.Encoded()] = &fstest.MapFile{Data: blob}
	}

	dir := tr.T.TempDir()
	tr.must(os.CopyFS(dir, files))
	return dir
}

func exportBundle(tr *trial) error {
	file := filepath.Join(tr.T.TempDir(), "bundle.tar")
	exported, exportErr := transfer.Export(tr.T.Context(), tr.api, file, transfer.ExportOptions{
		Patterns: []string{tr.repo},
	})

	// Record the bundle's bytes for the later check that no image content leaked. Bundles aren't compressed.
	bundle, err := os.ReadFile(file)
	if !errors.Is(err, fs.ErrNotExist) {
		tr.must(err)
	}
	tr.received = append(tr.received, bundle...)

	if err := withFailures(exportErr, exported.Result); err != nil {
		return err
	}
	if !bytes.Contains(bundle, tr.image.Manifest) || !bytes.Contains(bundle, tr.layer()) {
		return errors.New("the bundle lacks the image")
	}
	return nil
}

// pullThenExport pulls the tag and then exports the repository. The pull is needed because an export doesn't refresh
// tags from the upstream.
func pullThenExport(tr *trial) error {
	tr.refreshTag()
	return exportBundle(tr)
}

func pullThenReplicate(tr *trial) error {
	tr.refreshTag()
	return replicate(tr)
}

// replicate exports the repository to a registry that records all it receives.
func replicate(tr *trial) error {
	var mu sync.Mutex
	var received []byte

	destination := upstream.NewWritable()
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mu.Lock()
		received = append(received, body...)
		mu.Unlock()

		r.Body = io.NopCloser(bytes.NewReader(body))
		destination.ServeHTTP(w, r)
	})}

	listener, err := tr.Net.Of("destination").Listen(tr.Net.Address())
	tr.must(err)
	go func() { _ = server.Serve(listener) }()
	defer func() { _ = server.Close() }()

	address := "http://" + listener.Addr().String()
	to, err := transfer.Connect(tr.T.Context(), address, transfer.OpenOptions{Dial: tr.DialContext})
	tr.must(err)

	options := transfer.ReplicateOptions{Patterns: []string{tr.repo}}
	result, exportErr := transfer.NewReplicator(tr.api.Strict(), to, options).Copy(tr.T.Context(), nil)

	mu.Lock()
	defer mu.Unlock()
	tr.received = append(tr.received, received...)

	if err := withFailures(exportErr, result); err != nil {
		return err
	}
	if !bytes.Contains(received, tr.image.Manifest) || !bytes.Contains(received, tr.layer()) {
		return errors.New("the destination lacks the image")
	}
	return nil
}

// withFailures adds the failures of single images to the error of a transfer.
func withFailures(err error, result transfer.Result) error {
	for _, failure := range result.Failures {
		err = errors.Join(err, errors.New(failure.Reason))
	}
	return err
}

// restoreBackup restores an image into the trial's repository, from the backup that all trials share.
func restoreBackup(tr *trial) error {
	tr.image = withRepoAndTag(tr.backedUp, tr.repo, tag)

	_, err := tr.backup.RestoreRepositories(tr.T.Context(), tr.backupPoint, tr.backedUp.Repo, tr.repo, tr.api, noProgress)
	return tr.checkTagged(err)
}
