"""The metrics and traces that a node records about itself."""
