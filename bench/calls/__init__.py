"""What one kind of call, or one feature, costs a program."""
