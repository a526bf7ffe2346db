// Package serve implements `pier serve`, which runs a node.
package serve

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/cmd/pier/node"
	"pier/internal/limits"
	"pier/internal/wait"
)

// New returns the `pier serve` command.
func New() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a node",
		Long: "A single node is a complete registry. With --join, the node is a member of a cluster.\n\n" +
			"You can also set each flag as an environment variable or in the YAML file of --config. For example,\n" +
			"--data-dir is the variable PIER_DATA_DIR and the key data-dir.",
		Example: "  pier serve\n" +
			"  pier serve --listen 0.0.0.0:5000 --tls auto --hostnames registry.lan --data-dir /var/lib/pier\n" +
			"  pier serve --cluster-listen 0.0.0.0:7000 --cluster-advertise a:7000 --join a:7000,b:7000,c:7000 " +
			"--bootstrap-expect 3",
		Args: cobra.NoArgs,
		RunE: runServe,
	}

	config.AddFlags(cmd.Flags())
	cmd.SetHelpFunc(func(*cobra.Command, []string) { cli.PrintHelpWithFlags(cmd, FlagSections(cmd)) })
	cli.CompleteFlag(cmd, "log-format", "text", "json")
	cli.CompleteFlag(cmd, "log-level", "debug", "info", "warn", "error")
	cli.CompleteFlag(cmd, "tls", "auto", "acme")

	return cmd
}

func runServe(cmd *cobra.Command, _ []string) error {
	// Without a terminal that could close, SIGHUP comes from a hook that has renewed a certificate or rotated a log.
	if !hasControllingTerminal() {
		signal.Ignore(syscall.SIGHUP)
	}

	cfg, err := config.Load(cmd.Flags(), os.Environ())
	if err != nil {
		return cli.UsageError("invalid settings:\n%w", err)
	}

	return WithLog(cmd.ErrOrStderr(), cfg, func(logger *slog.Logger, lost func() int64) error {
		return serve(cmd.Context(), cfg, node.Options{
			Logger:       logger,
			LostLogLines: lost,
			Version:      cmd.Root().Version,
			Resources:    limits.Available(),
			Hurry:        cli.SecondSignal(cmd.Context()),
			RuntimeDir:   datadir.RuntimeDir(os.Getenv("RUNTIME_DIRECTORY"), cfg.Name),
			NextConfig:   func() (config.Config, error) { return cfg.Reload(cmd.Flags(), os.Environ()) },
		})
	})
}

func hasControllingTerminal() bool {
	terminal, err := os.Open("/dev/tty")
	if err != nil {
		return false
	}

	_ = terminal.Close()
	return true
}

// FlagSections groups the many flags of `pier serve` for its help.
func FlagSections(cmd *cobra.Command) []cli.FlagSection {
	var sections []cli.FlagSection

	defaults := config.Default()
	for i, section := range defaults.Sections() {
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		flags.SortFlags = false
		for _, s := range section.Settings {
			flags.AddFlag(cmd.Flags().Lookup(s.Name))
		}
		if i == 0 {
			flags.AddFlag(cmd.Flags().Lookup(config.FileFlag))
		}

		sections = append(sections, cli.FlagSection{Title: section.Title, Flags: flags})
	}

	return sections
}

// serve runs a node until ctx is canceled or the node stops. If the node returns node.ErrRestart, serve starts it
// again.
func serve(ctx context.Context, cfg config.Config, opts node.Options) error {
	logger := opts.Logger
	for _, o := range cfg.Overrides {
		logger.Warn(o.By+" overrides the settings file", "key", o.Key, "ignored", o.Ignored, "value", o.Value)
	}

	// The watchdog must also be fed while the node stops, and while it opens its state again after ErrRestart.
	stopFeeding := wait.InBackground(context.WithoutCancel(ctx), func(ctx context.Context) {
		feedWatchdog(ctx, cfg.DataDir, logger)
	})
	defer stopFeeding()

	// The pods of a StatefulSet share their settings, and Kubernetes can't stop just one of them.
	if slices.Contains(cfg.Maintenance, cfg.Name) {
		logger.Warn("this node serves nothing until you remove it from the maintenance setting, and restart it")
		notifySystemd(logger, started)
		<-ctx.Done()
		return nil
	}

	for {
		n, err := node.New(ctx, cfg, opts)
		if errors.Is(err, context.Canceled) {
			return nil
		}
		if errors.Is(err, node.ErrLeft) {
			// The node has left its cluster. Stay idle instead of exiting, or a service manager would restart it in a loop.
			logger.Error("this node serves nothing", "err", err, "data", cfg.DataDir)
			notifySystemd(logger, started)
			<-ctx.Done()
		}
		if err != nil {
			return err
		}

		logger.Info("serving",
			"url", n.URL(), "node", n.ID(), "name", cfg.Name, "cluster", n.ClusterAddress(),
			"data", cfg.DataDir, "version", opts.Version)

		if err := runAsService(ctx, n, logger); !errors.Is(err, node.ErrRestart) {
			return err
		}

		logger.Info("starting again")
	}
}
