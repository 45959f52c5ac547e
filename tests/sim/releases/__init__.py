"""Rollouts of bad releases, judged by what the clients of the programs would see."""
