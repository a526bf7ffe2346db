package scan

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/scan"
	"pier/fsm"
	"pier/images/report"
	"pier/internal/pattern"
	"pier/internal/units"
)

// The column of image names is padded to a width between these limits.
const (
	minScanNameWidth = 26
	maxScanNameWidth = 60
)

func bySeverity(c *client.ScanCounts) []int {
	return []int{c.Critical, c.High, c.Medium, c.Low, c.Unknown}
}

// scanOptions holds the flags of `pier scan run`, and counts its results.
type scanOptions struct {
	cli.Session
	scan      scan.Options
	tool      string
	command   string
	name      string
	env       []string
	threshold report.Threshold
	follow    bool

	statuses map[scan.Status]int
	// rejected counts the images that have a finding at or above --fail-on.
	rejected int
	// unknown counts the other images that can't pass, because their scans prove too little.
	unknown int
	// nameWidth is the width of the first column. Results are printed as they arrive, so it grows with the names.
	nameWidth int
	// lackedQuorum is true if a scan has failed because the cluster had no quorum.
	lackedQuorum bool
}

func newRun() *cobra.Command {
	o := &scanOptions{scan: scan.Options{Timeout: 30 * time.Minute}, statuses: map[scan.Status]int{}}

	cmd := &cobra.Command{
		Use:   "run PATTERN...",
		Short: "Scan images for vulnerabilities with Grype or Trivy",
		Long: "A PATTERN selects repositories, such as 'team/**', or one image by its tag or digest. In\n" +
			"REPOSITORY:TAG, both parts can be patterns with *, as in 'team/*:v*'. The scanner runs\n" +
			"on this machine, and each report replaces your previous one from that scanner. You need the scan or\n" +
			"the push permission. A scan doesn't count as a pull, and fetches nothing from an upstream.\n\n" +
			"A pattern selects the live images: those that have a tag, are in use, or were pulled within the last\n" +
			"30 days. With --fail-on, pulls don't count, so that a replaced image fails no pipeline.\n\n" +
			"--exec runs another scanner. The shell command finds the image as an OCI layout in the directory\n" +
			"$PIER_SCAN_LAYOUT. It must print CycloneDX or SARIF, and exit with 0 even if it has findings.\n\n" +
			"The exit code is 1 if a scan fails or a pattern matches nothing. With --fail-on, it is also 1 if an\n" +
			"image was skipped or its verdict is unknown, and otherwise 3 if there are such findings. --fail-on\n" +
			"honors only the VEX statements of administrators, your own, and those that --trust names.\n" +
			"-o json prints one object per line.",
		Example: "  pier scan run '**' --with grype --every 24h --follow\n  pier scan run team/app:1.4 --fail-on critical",
		Args:    cobra.MinimumNArgs(1),
		RunE:    o.run,
	}
	o.AddFlags(cmd)

	flags := cmd.Flags()
	flags.StringVar(&o.tool, "with", "", "scanner to run: grype or trivy (default: the first that is installed)")
	flags.StringVar(&o.command, "exec", "", "shell command to run as the scanner")
	flags.StringVar(&o.name, "name", "",
		"name that keeps these reports apart from your others (default: grype, trivy or exec)")
	flags.StringSliceVar(&o.env, "env", nil, "names of further environment variables to pass to the scanner")
	flags.Var((*units.DurationFlag)(&o.scan.Every), "every",
		"skip the images whose report is younger than this (default with --follow: 24h)")
	flags.BoolVarP(&o.follow, "follow", "f", false, "keep running, and scan images when they are pushed or become due")
	flags.StringVar(&o.threshold.FailOn, "fail-on", "",
		"exit with 3 for findings of this severity or worse: "+strings.Join(fsm.Severities, ", "))
	flags.BoolVar(&o.threshold.Fixable, "fixable", false, "with --fail-on, ignore the findings that have no fix")
	flags.BoolVar(&o.threshold.AllowUnknown, "allow-unknown", false,
		"with --fail-on, accept images that the scanner couldn't assess, such as those of an unsupported system")
	flags.StringSliceVar(&o.scan.Trust, "trust", nil,
		"with --fail-on, also honor the VEX statements of these accounts, or of upstream:NAME")
	flags.Var((*units.DurationFlag)(&o.scan.Timeout), "timeout", "time limit for downloading and scanning one image")
	flags.BoolVar(&o.scan.InUse, "in-use", false, "scan only the images that are in use")
	flags.BoolVar(&o.scan.Full, "full", false, "read the layers again instead of the SBOM from an earlier scan")
	flags.BoolVar(&o.scan.DryRun, "dry-run", false, "list the images that are due without scanning them")

	cli.CompleteFlag(cmd, "with", scan.Tools...)
	cli.CompleteFlag(cmd, "fail-on", fsm.Severities...)
	cmd.MarkFlagsMutuallyExclusive("with", "exec")
	cmd.MarkFlagsMutuallyExclusive("follow", "fail-on", "dry-run")

	return cmd
}

func (o *scanOptions) run(cmd *cobra.Command, args []string) error {
	if err := o.checkFlags(); err != nil {
		return err
	}

	for _, arg := range args {
		selector, err := parseSelector(arg)
		if err != nil {
			return err
		}
		o.scan.Selectors = append(o.scan.Selectors, selector)
	}

	if err := o.chooseScanner(); err != nil {
		return err
	}

	o.scan.Gate = o.threshold.FailOn != ""
	o.scan.OnResult = func(result scan.Result) { o.record(result) }
	// Unlike o.warn, this repeats a warning, which matters in the log of a service.
	o.scan.Warn = func(text string) { fmt.Fprintln(cmd.ErrOrStderr(), "warning:", text) }

	if o.follow {
		o.scan.Every = cmp.Or(o.scan.Every, 24*time.Hour)
		err := scan.Follow(cmd.Context(), o.Client(), o.scan)
		if cmd.Context().Err() != nil {
			return nil // An interrupt is the normal way to end --follow.
		}
		return err
	}

	skipped, err := scan.Run(cmd.Context(), o.Client(), o.scan)
	if err != nil {
		return cli.OrInterrupted(cmd, err, "add --every to continue with the images that have no recent report")
	}

	o.printSkipped(skipped)
	return o.verdict(skipped)
}

// checkFlags returns a usage error for an invalid value, and for a flag that would have no effect.
func (o *scanOptions) checkFlags() error {
	isSet := o.Cmd.Flags().Changed
	o.threshold.FailOn = strings.ToLower(o.threshold.FailOn)

	switch {
	case isSet("with") && !slices.Contains(scan.Tools, o.tool):
		return cli.UsageError("--with %q: want grype or trivy; run other scanners with --exec", o.tool)
	case isSet("fail-on") && !slices.Contains(fsm.Severities, o.threshold.FailOn):
		return cli.UsageError("--fail-on %q: want one of %s", o.threshold.FailOn, strings.Join(fsm.Severities, ", "))
	case !isSet("fail-on") && slices.ContainsFunc([]string{"fixable", "allow-unknown", "trust"}, isSet):
		return cli.UsageError("--fixable, --allow-unknown and --trust need --fail-on")
	case isSet("every") && o.scan.Every <= 0:
		return cli.UsageError("--every: want a positive duration, such as 24h")
	case o.scan.Timeout <= 0:
		return cli.UsageError("--timeout: want a positive duration, such as 30m")
	case strings.Contains(strings.Join(o.env, ""), "="):
		return cli.UsageError("--env takes only names; set the values in the environment of this command")
	case slices.Contains(o.env, "PIER_TOKEN"):
		return cli.UsageError("--env PIER_TOKEN: the scanner gets the image as files, and must not have this token")
	}
	return nil
}

func parseSelector(arg string) (scan.Selector, error) {
	name := cli.ParseImage(arg)
	selector := scan.Selector{Pattern: name.Repo, Reference: cmp.Or(name.Digest, name.Tag)}

	repositories, err := pattern.Parse(name.Repo)
	if err != nil {
		return selector, cli.UsageError("%w", err)
	}

	hasWildcard := !repositories.IsLiteral() || pattern.TagPrefix(name.Tag) != name.Tag
	switch {
	case selector.Reference == "" || !hasWildcard:
		return selector, nil
	case name.Digest != "":
		return selector, cli.UsageError("%q: a digest can't be combined with a pattern; use REPOSITORY@DIGEST", arg)
	}

	if err := pattern.CheckTag(name.Tag); err != nil {
		return selector, cli.UsageError("%w", err)
	}
	return scan.Selector{Pattern: name.Repo, TagPattern: name.Tag}, nil
}

func (o *scanOptions) chooseScanner() error {
	scanner := scan.Command(scan.UnnamedCommand, o.command)
	if o.command == "" {
		installed, err := scan.Installed(o.tool)
		if err != nil {
			return err
		}
		scanner = installed
	}

	scanner.Name = cmp.Or(o.name, scanner.Name)
	scanner.Env = o.env
	o.scan.Scanner = scanner
	return nil
}

// record counts and prints the result for one image.
func (o *scanOptions) record(result scan.Result) {
	o.statuses[result.Status]++
	o.lackedQuorum = o.lackedQuorum || result.NoQuorum

	if o.threshold.FailOn != "" && result.Findings != nil {
		o.judge(result.Findings)
	}

	if o.Format == "json" {
		_ = json.NewEncoder(o.Cmd.OutOrStdout()).Encode(result)
		return
	}

	name := cli.Image{Repo: result.Repository, Tag: strings.Join(result.Tags, ","), Digest: result.Digest}.String()
	if result.Platform != "" {
		name += " (" + result.Platform + ")"
	}

	out := o.Cmd.OutOrStdout()
	if result.Status == scan.Failed {
		out = o.Cmd.ErrOrStderr()
	}

	o.nameWidth = min(max(o.nameWidth, len(name), minScanNameWidth), maxScanNameWidth)
	fmt.Fprintf(out, "%-*s  %s\n", o.nameWidth, name, describeScan(result))
}

// judge applies --fail-on to the findings of one image.
func (o *scanOptions) judge(findings *client.ScanCounts) {
	for i, count := range bySeverity(findings) {
		isFixable := findings.Fixable[fsm.Severities[i]] > 0
		if count > 0 && o.threshold.Rejects(report.Critical-report.Severity(i), isFixable) {
			o.rejected++
			return
		}
	}

	if findings.Unknown > 0 && o.threshold.FailOn != "unknown" {
		o.Warn("some findings are unrated, and may be severe; --fail-on unknown rejects them")
	}

	var caveats []report.Caveat
	for _, reason := range findings.Reasons {
		caveats = append(caveats, report.Caveat(reason))
	}
	if len(o.threshold.Obstacles(caveats)) > 0 {
		o.unknown++
	}
}

func describeScan(result scan.Result) string {
	switch result.Status {
	case scan.Failed:
		return "failed: " + result.Error
	case scan.Due:
		return "would be scanned"
	case scan.Gone:
		return "skipped, because it is no longer stored"
	}

	var parts []string
	for i, count := range bySeverity(result.Findings) {
		if count > 0 {
			parts = append(parts, fmt.Sprint(count, " ", fsm.Severities[i]))
		}
	}

	if result.Findings.Verdict == string(report.VerdictUnknown) {
		parts = append(parts, "unknown")
	}

	text := cmp.Or(strings.Join(append(parts, result.Findings.Reasons...), ", "), "no findings")
	if result.Findings.Ignored > 0 {
		text += " (" + cli.Counted(result.Findings.Ignored, "VEX statement") + " ignored)"
	}
	if result.Findings.Dismissed > 0 {
		text += fmt.Sprintf(" (%d dismissed)", result.Findings.Dismissed)
	}
	if result.Status == scan.Current {
		text += ", according to an earlier scan"
	}
	return text
}

func (o *scanOptions) printSkipped(skipped scan.Skipped) {
	if skipped.Current > 0 && !o.scan.Gate {
		fmt.Fprintf(o.Cmd.ErrOrStderr(), "skipped %s with a report younger than %s\n",
			cli.Counted(skipped.Current, "image"), units.FormatDuration(o.scan.Every))
	}
	if skipped.NotStored > 0 {
		fmt.Fprintf(o.Cmd.ErrOrStderr(), "skipped %s whose layers aren't stored here; pull a mirrored image to scan it\n",
			cli.Counted(skipped.NotStored, "image"))
	}
}

// verdict turns the results into the command's error. An incomplete scan outranks findings, so that a pipeline that
// tolerates findings still notices a broken scanner.
func (o *scanOptions) verdict(skipped scan.Skipped) error {
	var problems []string
	for _, selector := range skipped.Unmatched {
		problems = append(problems, fmt.Sprintf("%s matches no container image that you may scan; "+
			"check the name, and that you have the scan or the push permission", selector))
	}

	if failed := o.statuses[scan.Failed]; failed > 0 {
		problems = append(problems, cli.Counted(failed, "scan")+" failed; earlier reports were kept")
	}

	if unscanned := skipped.NotStored + o.statuses[scan.Gone]; o.threshold.FailOn != "" && unscanned > 0 {
		problems = append(problems, "--fail-on can't pass with "+cli.Counted(unscanned, "image")+" left unscanned")
	}

	if o.unknown > 0 {
		problems = append(problems, "--fail-on can't vouch for "+cli.Counted(o.unknown, "image")+", for the reasons above; "+
			"--allow-unknown accepts those that the scanner couldn't assess")
	}

	message := strings.Join(problems, "\npier: ")

	switch {
	case o.lackedQuorum:
		return &cli.ExitError{Code: cli.ExitNoQuorum, Err: errors.New(message)}
	case len(problems) > len(skipped.Unmatched):
		return errors.New(message)
	case len(skipped.Unmatched) > 0:
		return cli.NoSuchImage("%s", message)
	case o.rejected > 0:
		err := fmt.Errorf("%s failed --fail-on %s; list the findings with `%s`",
			cli.Counted(o.rejected, "image"), o.threshold.FailOn, o.findCommand())
		return &cli.ExitError{Code: cli.ExitNo, Err: err}
	}
	return nil
}

// findCommand returns the command that lists the findings that failed --fail-on. `pier scan find` takes only one
// pattern.
func (o *scanOptions) findCommand() string {
	command := "pier scan find --severity " + o.threshold.FailOn
	if len(o.scan.Selectors) > 1 {
		return command
	}
	return fmt.Sprintf("%s '' '%s'", command, o.scan.Selectors[0].Pattern)
}
