// Package apply compares a YAML file with the configuration of a cluster, and changes the cluster to match. It uses
// only the calls of the admin API. Parse reads a file, Export writes one, and Plan returns the changes.
package apply
