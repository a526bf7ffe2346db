package trash

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/images/transfer"
	"pier/internal/pattern"
	"pier/internal/units"
)

func newRestore(s *cli.Session) *cobra.Command {
	var as, since string

	cmd := &cobra.Command{
		Use:   "restore [IMAGE...]",
		Short: "Restore deleted tags, images or repositories",
		Long: "The command takes the same arguments as `pier image rm` and `pier repo rm`, including patterns. A digest\n" +
			"restores the image with the tags that were deleted along with it.\n\n" +
			"--since restores only what was deleted recently. A repository name then also selects the deleted\n" +
			"tags in that repository, and without arguments, all repositories are selected.\n\n" +
			"If a name is in use again, restore that tag or repository alone, and choose another name with --as.\n" +
			"If something can't be restored, the command names it, restores the rest, and exits with code 1.",
		Example: "  pier trash restore team/app:1.2 'ci/*:pr-*'\n  pier trash restore --since 1h --dry-run\n" +
			"  pier trash restore team/old --as team/older",
		Args: cobra.ArbitraryArgs,
		RunE: func(_ *cobra.Command, args []string) error {
			r := &restoration{session: s, newName: as}
			if err := r.parse(args, since); err != nil {
				return err
			}
			return r.run()
		},
	}
	cmd.Flags().StringVar(&as, "as", "", "restore under this tag or repository name")
	cmd.Flags().StringVar(&since, "since", "", "restore only what was deleted within this period, such as 2h or 3d")

	return s.AsksFirst(cmd)
}

// restoration is one run of `pier trash restore`.
type restoration struct {
	session *cli.Session
	newName string
	// args holds the arguments, and matched those that have selected something.
	args    []cli.Image
	matched map[cli.Image]bool
	// since is the earliest time of deletion to undo. It is zero without --since.
	since  time.Time
	result restoreResult
}

// restoreResult is the output of `pier trash restore`.
type restoreResult struct {
	client.RuleChange
	Restored []string         `json:"restored"`
	Failed   []restoreFailure `json:"failed,omitempty"`
}

type restoreFailure struct {
	Name   string `json:"name"`
	Reason string `json:"reason"`

	cause error // gives the command its error code
}

func (r *restoration) parse(args []string, since string) error {
	if r.session.Cmd.Flags().Changed("since") {
		start, err := units.ParseSince(since, time.Now())
		if err != nil {
			return cli.UsageError("--since: %v", err)
		}
		r.since = start
	}

	if len(args) == 0 {
		if r.since.IsZero() {
			return cli.UsageError("missing arguments: name what to restore, or add --since%s", cli.SeeHelp)
		}
		args = []string{pattern.All}
	}

	for _, arg := range args {
		img := cli.ParseImage(arg)
		if img.Tag != "" {
			if err := pattern.CheckTag(img.Tag); err != nil {
				return cli.UsageError("%v", err)
			}
		}
		r.args = append(r.args, img)
	}

	r.matched = make(map[cli.Image]bool)
	r.result.Restored = []string{}
	return nil
}

func (r *restoration) run() error {
	entries, err := r.find()
	if err != nil {
		return err
	}
	if len(entries) == 0 {
		return r.failures()
	}
	if r.newName != "" && len(entries) > 1 {
		return cli.UsageError("--as names one tag or repository, but the arguments select %d", len(entries))
	}

	planned, err := r.describe(entries)
	if err != nil {
		return err
	}
	if proceed, err := r.session.Confirm(planned); !proceed {
		return errors.Join(err, r.failures())
	}

	// The output says how far the command got, even if it was interrupted.
	restoreErr := r.restore(entries)
	failures := r.failures()
	printErr := r.session.Print(r.result, r.printResult)

	return errors.Join(restoreErr, failures, printErr)
}

// describe says what the restore would do. It asks if a repository comes back public, or would lose untagged
// images under its new name.
func (r *restoration) describe(entries []client.Deleted) (cli.Effect, error) {
	names := deletedNames(entries)

	var repos []string
	for i, entry := range entries {
		if entry.Taken && r.newName == "" {
			names[i] += " (the name is in use again)"
		} else if isWholeRepository(entry) {
			repos = append(repos, cmp.Or(r.newName, entry.Repository))
		}
	}

	planned, err := r.session.Arrival(repos)
	if err != nil {
		return cli.Effect{}, err
	}
	if err := r.addUntaggedLimit(&planned, entries[0]); err != nil {
		return cli.Effect{}, err
	}
	if r.session.DryRun && r.session.Format == "json" {
		r.session.PrintDetails(planned) // The list of entries has no place for them.
	}

	planned.Details = append(planned.Details, names...)
	planned.Summary = cli.Counted(len(entries), "item") + " would be restored, except where a name is in use again"
	planned.Preview = entries
	return planned, nil
}

// addUntaggedLimit adds a warning and a question if a repository's new name keeps untagged images for a shorter time.
func (r *restoration) addUntaggedLimit(planned *cli.Effect, entry client.Deleted) error {
	if !isWholeRepository(entry) {
		return nil
	}

	request := client.RepositoryRequest{Repository: entry.Repository, To: r.newName}
	limit, err := request.PreviewUntaggedLimit(r.session.ExplainUntagged)
	if cli.IsPermanent(err) {
		return nil // The restore itself says best which permission is missing, or which name is invalid.
	}
	if err != nil || limit == "" {
		return err
	}

	planned.Details = append(planned.Details, cli.DescribeUntaggedLimit(r.newName, limit))
	planned.Question = cmp.Or(planned.Question, "Restore it?")
	return nil
}

func (r *restoration) printResult(w io.Writer) {
	if len(r.result.Restored) > 0 {
		lines := strings.Join(r.result.Restored, " is back\n") + " is back"
		cli.PrintRenamed(w, lines, r.result.RuleChange)
	}
}

// failures adds the arguments that selected nothing to the result, and returns an error that lists all its failures.
func (r *restoration) failures() error {
	reason := "not in the trash"
	if !r.since.IsZero() {
		reason += ", or deleted before " + cli.FormatTime(r.since)
	}

	for _, img := range r.args {
		if !r.matched[img] {
			r.fail(img, cli.NoSuchImage("%s; `pier trash ls` lists what can be restored", reason))
		}
	}

	var errs []error
	for _, failure := range r.result.Failed {
		errs = append(errs, fmt.Errorf("can't restore %s: %w", failure.Name, failure.cause))
	}

	return errors.Join(errs...)
}

func (r *restoration) fail(img cli.Image, cause error) {
	r.result.Failed = append(r.result.Failed, restoreFailure{Name: img.String(), Reason: cause.Error(), cause: cause})
}

// find returns the entries of the trash that the arguments select. Of several deleted repositories with the same name,
// it returns one.
func (r *restoration) find() ([]client.Deleted, error) {
	var entries []client.Deleted
	seen := make(map[cli.Image]bool)

	for _, img := range r.args {
		selected, err := r.selectedBy(img)
		if err != nil {
			return nil, err
		}

		for _, entry := range selected {
			if entry.Time.IsZero() && !r.since.IsZero() {
				r.session.Warn("--since skips untagged images, because the time of their deletion isn't recorded")
			}
			if entry.Time.Before(r.since) {
				continue
			}

			r.matched[img] = true
			if name := deletedImage(entry); !seen[name] {
				seen[name] = true
				entries = append(entries, entry)
			}
		}
	}

	return entries, nil
}

func isWholeRepository(entry client.Deleted) bool { return entry.Digest == "" }

// selectedBy returns the entries that one argument names, whenever they were deleted.
func (r *restoration) selectedBy(img cli.Image) ([]client.Deleted, error) {
	switch {
	case img.Tag != "":
		return r.deletedTags(img)
	case img.Digest != "":
		return r.deletedWithImage(img)
	case !r.since.IsZero():
		return Fetch(r.session, img, cli.NoLimit)
	}

	limit := cli.NoLimit
	if pattern.Pattern(img.Repo).IsLiteral() {
		limit = 1 // Deleted repositories are listed first.
	}

	trash, err := Fetch(r.session, img, limit)
	return slices.DeleteFunc(trash, func(d client.Deleted) bool { return !isWholeRepository(d) }), err
}

func (r *restoration) deletedTags(img cli.Image) ([]client.Deleted, error) {
	isUnwanted := func(d client.Deleted) bool { return d.Tag == "" || !img.Selects(d.Tag, d.Digest) }

	trash, err := Fetch(r.session, cli.Image{Repo: img.Repo, Tag: img.Tag}, cli.NoLimit)
	return slices.DeleteFunc(trash, isUnwanted), err
}

// sameDeletion is how far apart the recorded times of tags can be that were deleted together.
const sameDeletion = 100 * time.Millisecond

// deletedWithImage returns the entries that undo a deletion by digest: the tags that the image lost last, or the image
// itself if it had none.
func (r *restoration) deletedWithImage(img cli.Image) ([]client.Deleted, error) {
	trash, err := Fetch(r.session, img, cli.NoLimit)
	if err != nil {
		return nil, err
	}

	trash = slices.DeleteFunc(trash, func(d client.Deleted) bool { return !cli.HasDigest(d.Digest, img.Digest) })
	if len(trash) == 0 {
		return nil, nil
	}

	first := trash[0]
	isOtherImage := func(d client.Deleted) bool { return d.Digest != first.Digest || d.Repository != first.Repository }
	if slices.ContainsFunc(trash, isOtherImage) {
		return nil, cli.UsageError("%s matches several deleted images; name one repository and a longer digest", img)
	}
	if first.Tag == "" || r.newName != "" {
		return trash[:1], nil
	}

	tags, err := r.deletedTags(cli.Image{Repo: first.Repository, Tag: "*", Digest: first.Digest})
	if err != nil || len(tags) == 0 {
		return nil, err
	}

	last := slices.MaxFunc(tags, func(a, b client.Deleted) int { return a.Time.Compare(b.Time) })
	return slices.DeleteFunc(tags, func(d client.Deleted) bool { return last.Time.Sub(d.Time) > sameDeletion }), nil
}

// restore restores the repositories among the entries, and then the images and tags.
func (r *restoration) restore(entries []client.Deleted) error {
	for _, entry := range entries {
		if !isWholeRepository(entry) {
			continue
		}
		if err := r.restoreRepository(entry); err != nil {
			return err
		}
	}

	// The trash inside a repository is listed only once the repository is back.
	if len(r.result.Restored) > 0 && r.newName == "" {
		found, err := r.find()
		if err != nil {
			return err
		}
		entries = found
	}

	byRepository := make(map[string][]client.Deleted)
	for _, entry := range slices.DeleteFunc(entries, isWholeRepository) {
		byRepository[entry.Repository] = append(byRepository[entry.Repository], entry)
	}

	for _, repo := range slices.Sorted(maps.Keys(byRepository)) {
		if err := r.restoreIn(repo, byRepository[repo]); err != nil {
			return err
		}
	}

	return nil
}

func (r *restoration) restoreRepository(entry client.Deleted) error {
	request := client.RepositoryRequest{Repository: entry.Repository, To: r.newName}
	change, err := r.session.Call(client.RestoreRepository, request)

	name := cmp.Or(r.newName, entry.Repository)
	if !change.NewReaders.IsZero() {
		fmt.Fprintln(r.session.Cmd.ErrOrStderr(), change.NewReaders.Describe(name))
	}

	r.result.Began = append(r.result.Began, change.Began...)
	r.result.Ended = append(r.result.Ended, change.Ended...)
	r.result.UntaggedLimit = change.UntaggedLimit
	return r.record(cli.Image{Repo: name}, err)
}

// restoreIn restores images and tags of one repository, and shows the progress.
func (r *restoration) restoreIn(repo string, entries []client.Deleted) error {
	// Signatures come first, because a policy may require them for the other tags.
	var single, attachments, others []client.Deleted
	for _, entry := range entries {
		switch {
		case entry.Tag == "" || r.newName != "":
			single = append(single, entry)
		case transfer.Image{Tag: entry.Tag}.IsAttachment():
			attachments = append(attachments, entry)
		default:
			others = append(others, entry)
		}
	}

	before := len(r.result.Restored)
	if err := r.restoreEach(single); err != nil {
		return err
	}

	bar := cli.NewProgress(r.session.Cmd)
	defer bar.Clear()

	tags := slices.Concat(attachments, others)
	for batch := range slices.Chunk(tags, client.MaxRestoredTags) {
		if err := r.restoreBatch(repo, batch); err != nil {
			return err
		}

		done := len(r.result.Restored) - before
		bar.Update(int64(done), int64(len(entries)), fmt.Sprintf("restored %d of %d in %s", done, len(entries), repo))
	}

	return nil
}

func (r *restoration) restoreBatch(repo string, batch []client.Deleted) error {
	request := client.RestoreTagsRequest{Repository: repo}
	for _, entry := range batch {
		request.Tags = append(request.Tags, client.TagAt{Tag: entry.Tag, Digest: entry.Digest})
	}

	response, err := r.session.Call(client.RestoreTags, request)
	if cli.IsPermanent(err) {
		// The node has refused every tag, and named only one reason.
		return r.restoreEach(batch)
	}
	if err != nil {
		return err
	}

	reasons := make(map[string]string)
	for _, failure := range response.Failed {
		reasons[failure.Tag] = failure.Reason
	}

	for _, entry := range batch {
		if reason, failed := reasons[entry.Tag]; failed {
			r.fail(deletedImage(entry), errors.New(reason))
		} else {
			r.result.Restored = append(r.result.Restored, deletedImage(entry).String())
		}
	}

	return nil
}

// restoreEach restores images and tags with one request for each.
func (r *restoration) restoreEach(entries []client.Deleted) error {
	for _, entry := range entries {
		request := client.SetTagsRequest{Repository: entry.Repository, Digest: entry.Digest, Pushed: entry.Pushed}

		entry.Tag = cmp.Or(r.newName, entry.Tag)
		if entry.Tag != "" {
			request.Tags = []string{entry.Tag}
		}

		_, restoreErr := r.session.Call(client.SetTags, request)
		if err := r.record(deletedImage(entry), restoreErr); err != nil {
			return err
		}
	}

	return nil
}

// record adds the outcome of one request to the result. It returns err if the failure isn't specific to the entry.
func (r *restoration) record(name cli.Image, err error) error {
	if err == nil {
		r.result.Restored = append(r.result.Restored, name.String())
		return nil
	}

	isLoggedOut := client.StatusOf(err) == http.StatusUnauthorized
	if !cli.IsPermanent(err) || isLoggedOut || cli.IsInvalidValue(err) {
		return err
	}

	r.fail(name, err)
	return nil
}
