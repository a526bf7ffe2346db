package doctor

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"syscall"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/internal/disk"
)

// checkNextStart reports what would break the node's next start, while the running process can still save the data. It
// changes and locks no file. None of these problems is critical, because clients notice nothing yet.
func (d *Doctor) checkNextStart(ctx context.Context) []client.Finding {
	var settings client.Finding

	next, err := d.NextConfig(ctx)
	if err != nil {
		settings = client.Problem(client.ConfigurationCheck,
			client.Textf("the node can't start again with its settings: %s", next.Redact(disk.NameUser(err))),
			"correct the settings, or restore the file, before you restart the node")
		next = d.Config
	}

	files := d.checkNextFiles(next)
	next.DataDir = d.Config.DataDir // checkNextFiles has reported any other directory.

	// A new process wouldn't lack file descriptors.
	return slices.DeleteFunc([]client.Finding{settings, files, d.checkNextSecret(next)}, func(f client.Finding) bool {
		return strings.Contains(f.Message, syscall.EMFILE.Error())
	})
}

// checkNextFiles checks the directories, the databases and the identity. It reports only the first fault, which tends
// to explain the others.
func (d *Doctor) checkNextFiles(next config.Config) client.Finding {
	if err := datadir.CheckReopen(d.Config.DataDir, next.DataDir, next.BlobDir); err != nil {
		return lostFiles(err, client.Textf("before you restart the node, undo the change to the directory or its "+
			"setting; move a directory only while the node is stopped"))
	}

	if err := cmp.Or(d.State.CheckFileInPlace(), d.Cluster.CheckLogInPlace()); err != nil {
		return lostFiles(err, client.Textf("if the file was moved, move it back; otherwise run `pier backup create` "+
			"now, and then restart the node, which repairs itself from the other nodes; "+
			"without an intact majority, restore that backup instead"))
	}

	if err := d.Cluster.CheckIdentityFile(); err != nil {
		return lostFiles(err, client.Textf("don't restart the node yet; push any image, and the node writes the file again"))
	}

	return client.Finding{}
}

func lostFiles(err error, remedy client.Text) client.Finding {
	const check = client.DataFilesCheck

	message := client.Textf("the node wouldn't find its data after a restart: %s", disk.NameUser(err))
	if errors.Is(err, fs.ErrPermission) {
		return client.Problem(check, message, disk.Remedy(err))
	}

	return client.Problem(check, message, remedy)
}

// checkNextSecret checks that the next start would load the secret that is in use. Only then does it continue with
// checkSecret, whose advice would otherwise spread a wrong secret.
func (d *Doctor) checkNextSecret(next config.Config) client.Finding {
	const check = client.SecretCheck

	hasMoved := next.SecretFile() != d.Config.SecretFile()
	rotator := d.Cluster.Rotator()

	err := rotator.CheckFile(next.SecretFile())
	copiesInitialFile := hasMoved && errors.Is(err, fs.ErrNotExist) && rotator.CheckFile(next.InitialSecretFile) == nil
	if err == nil || copiesInitialFile {
		return d.checkSecret()
	}

	message := client.Textf("the node would lose its cluster secret in a restart: %s", next.Redact(disk.NameUser(err)))
	switch {
	case errors.Is(err, fs.ErrPermission):
		return client.Problem(check, message, "make it readable for the user that runs pier")
	case hasMoved:
		return client.Problem(check, message,
			client.Textf("before you restart the node, copy %s to the new path, or undo the change", d.Config.SecretFile()))
	}

	return client.Problem(check, message,
		"before you restart the node, copy the file from another node or from your saved copy; "+
			"if no copy is left, `pier cluster secret rotate` writes the file again")
}
