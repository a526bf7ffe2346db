package setup

import (
	"bytes"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
)

// mirrorPlan sorts the mirror configuration into what pier can write without loosening the machine's configuration,
// and what it has to leave to the user.
type mirrorPlan struct {
	mirrorConfig
	machine *clientFiles

	safe   []clientFile
	manual []clientFile
	// problems explains why files are left to the user, and what keeps the other files from taking effect.
	problems []string
}

// planMirrors compares a mirror configuration with the machine's files. It writes nothing.
func planMirrors(machine *clientFiles, config mirrorConfig) (*mirrorPlan, error) {
	p := &mirrorPlan{mirrorConfig: config, machine: machine}
	if err := p.keepRestrictions(); err != nil {
		return nil, err
	}

	for _, registry := range p.registries {
		if err := p.addHostsTOML("containerd", containerdHostsDir, registry); err != nil {
			return nil, err
		}
		if err := p.addHostsTOML("Docker 29", dockerHostsDir, registry); err != nil {
			return nil, err
		}
	}

	if err := p.addRegistriesConf(); err != nil {
		return nil, err
	}
	return p, p.add(clientFile{"k3s", "/etc/rancher/k3s/registries.yaml", p.registriesYAML()})
}

// keepRestrictions carries --no-fallback over from an earlier run, and refuses to undo that run's restrictions.
func (p *mirrorPlan) keepRestrictions() error {
	strict, err := p.machine.strictRegistries()
	if err != nil {
		return err
	}

	for _, registry := range strict {
		if !slices.Contains(p.registries, registry) {
			return fmt.Errorf("this machine may pull from %s only through Pier; add it to --mirror, "+
				"or run `pier setup --undo` first", registry)
		}
		p.noFallback = true
	}

	for _, node := range p.nodes {
		if err := p.machine.checkKeepsTLS(node); err != nil {
			return err
		}
	}
	return nil
}

// add plans to write a file, unless someone else has written or edited it.
func (p *mirrorPlan) add(f clientFile) error {
	existing, err := p.machine.conflict(f)
	if err != nil {
		return err
	}

	if existing != nil {
		p.leaveToUser(f, "someone else has written or edited "+f.path)
		return nil
	}

	p.safe = append(p.safe, f)
	return nil
}

func (p *mirrorPlan) leaveToUser(f clientFile, reason string) {
	p.manual = append(p.manual, f)
	p.problems = append(p.problems,
		fmt.Sprintf("skipped %s, because %s; to use Pier there, add the lines above by hand", f.program, reason))
}

func (p *mirrorPlan) addHostsTOML(program, dir, registry string) error {
	neighbors, err := p.machine.list(path.Join(dir, registry))
	if err != nil {
		return err
	}
	f := clientFile{program, hostsPath(dir, registry), p.hostsTOML(dir, registry, neighbors)}

	previous, err := p.machine.read(f.path)
	if err != nil {
		return err
	}

	competitor, err := p.machine.competingHostsFile(dir, registry)
	if err != nil {
		return err
	}

	// A file without a fallback stays, because its competitor may allow more.
	if competitor != "" && len(markedRegistries(previous)) == 0 {
		p.leaveToUser(f, competitor+" already applies to "+registry)
		return nil
	}
	return p.add(f)
}

func (p *mirrorPlan) addRegistriesConf() error {
	const program = "Podman, Buildah, Skopeo, CRI-O"

	tables, err := p.machine.registryTables()
	if err != nil {
		return err
	}

	previous, err := p.machine.read(registriesConfPath)
	if err != nil {
		return err
	}

	var included []string
	for _, registry := range p.registries {
		setting := replacedSetting(tables, registry)
		if setting != "" && !slices.Contains(markedRegistries(previous), registry) {
			p.leaveToUser(clientFile{program, "the [[registry]] table for " + registry, p.tableSettings(registry)}, setting)
			continue
		}

		included = append(included, registry)
		p.problems = append(p.problems, overridingTables(tables, registry, p.noFallback)...)
	}

	return p.add(clientFile{program, registriesConfPath, p.registriesConf(included)})
}

// install writes the safe files, removes the obsolete files of earlier runs, and prints what the user has to add by
// hand. If the configuration is incomplete, install returns an error after it has done all that.
func (p *mirrorPlan) install(mirrorPort uint16) error {
	out := p.machine.out

	for _, f := range p.safe {
		if err := p.machine.write(f); err != nil {
			return err
		}
	}

	isObsolete := func(file string) bool {
		isWanted := slices.ContainsFunc(p.safe, func(f clientFile) bool { return f.path == file })
		return path.Base(file) == "hosts.toml" && !isWanted
	}
	if err := p.machine.remove(isObsolete); err != nil {
		return err
	}

	p.printHints(p.machine, mirrorPort)
	p.machine.printSummary()

	for _, f := range p.manual {
		fmt.Fprintf(out, "\n# %s: add this to %s\n%s\n", f.program, f.path, bytes.TrimPrefix(f.content, []byte(fileHeader)))
	}

	if len(p.problems) > 0 {
		return errors.New(strings.Join(p.problems, "\n"))
	}
	return nil
}
