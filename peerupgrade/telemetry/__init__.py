"""What a node records about itself: the measurements behind its metrics, and its traces."""
