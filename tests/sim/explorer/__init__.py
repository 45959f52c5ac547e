"""An explicit-state model checker that tries every order of events in small clusters."""
