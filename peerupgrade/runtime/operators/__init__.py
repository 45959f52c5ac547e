"""What a node offers to operators: its HTTP interface, reports, commands and notifications."""
