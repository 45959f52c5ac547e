"""Several clusters that are upgraded one after the other, for example region by region."""
