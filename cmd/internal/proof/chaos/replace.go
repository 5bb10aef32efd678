package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"
)

// Replace is the kind of faults that take a node's disk for good.
const Replace = "replace"

// LoseDisk ends a random node, deletes its directory, starts it again with an
// empty one, and has it rebuilt from the others.
var LoseDisk = Fault{"lose a disk", Replace, func(ctx context.Context, c *Cluster, rng *rand.Rand, progress Progress) (string, error) {
	n := c.victim(rng)
	n.lost.Store(true) // if time runs out, Heal goes on from here
	if err := c.Lose(n); err != nil {
		return n.ID, err
	}
	if err := progress(ctx, 50); err != nil {
		return n.ID, fmt.Errorf("without the disk of %s: %w", n.ID, err)
	}
	if err := c.readmit(ctx, n); err != nil {
		return n.ID, err
	}
	return n.ID, n.WaitReady(ctx)
}}

// readmit has a node that lost its directory take its own place.
func (c *Cluster) readmit(ctx context.Context, n *Node) error {
	if err := c.AwaitJoining(ctx, n); err != nil {
		return err
	}
	if _, err := c.Command(ctx, "cluster", "replace", n.ID, "--wait", "40s"); err != nil {
		return err
	}
	n.lost.Store(false)
	return nil
}

// Lose ends a node and starts it with an empty directory. It asks to join.
func (c *Cluster) Lose(n *Node) error {
	n.Kill()
	if err := os.RemoveAll(n.Dir); err != nil {
		return err
	}
	n.Join(c)
	return n.Start()
}

// Join has a node ask the others to be a member from its next start on.
func (n *Node) Join(c *Cluster) {
	var others []string
	for _, o := range c.Nodes {
		if o != n {
			others = append(others, o.ClientAddr)
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if !slices.Contains(n.args, "--join") {
		n.args = append(slices.Clone(n.args), "--join", strings.Join(others, ","))
	}
}

// AwaitJoining waits until the cluster knows that a node wants to join.
func (c *Cluster) AwaitJoining(ctx context.Context, n *Node) error {
	for {
		out, err := c.Command(ctx, "cluster", "status")
		if err == nil && strings.Contains(out, " to join: ") && strings.Contains(out, n.ID+" ("+n.ClientAddr+")") {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%s does not ask to join: %w\n%s\n%s", n.ID, ctx.Err(), out, n.LogTail(20))
		}
		pause(ctx, 100*time.Millisecond)
	}
}

// Add starts one node more. It asks to join.
func (c *Cluster) Add() (*Node, error) {
	n, err := c.newNode(len(c.Nodes))
	if err != nil {
		return nil, err
	}
	n.Join(c)
	if err := n.Start(); err != nil {
		return nil, err
	}
	c.Nodes = append(c.Nodes, n)
	return n, nil
}
