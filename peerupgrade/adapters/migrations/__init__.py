"""Reads what earlier releases of peerupgrade have stored, so that nothing else knows of them."""
